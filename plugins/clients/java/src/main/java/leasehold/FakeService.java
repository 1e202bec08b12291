package leasehold;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongSupplier;

/**
 * A lock service in memory, for the tests of an application. Its clients are real {@link Client}s
 * that use no sockets: they exclude each other, wait in queues and get rising tokens. No lock
 * expires, whatever the wall clock says. The fake remembers the runs of jobs, and refuses a repeat.
 * It has no policies, and does not detect a deadlock between two callers.
 */
public final class FakeService {
  /**
   * The last token of any fake from {@link #withClockTokens}. It keeps their tokens rising even if
   * the clock stops or goes back.
   */
  private static final AtomicLong LAST_CLOCK_TOKEN = new AtomicLong();

  private final EventLoop loop = new EventLoop();
  private final MemoryService service;
  private final List<Keeper> keepers = new CopyOnWriteArrayList<>();

  /** A service in which every lock is free. Its tokens count from 1. */
  public FakeService() {
    this(new AtomicLong()::incrementAndGet);
  }

  private FakeService(LongSupplier tokens) {
    service = new MemoryService(loop, tokens, this::tellHolder);
  }

  /**
   * A service for tests that write to real storage that checks tokens. Such storage remembers the
   * tokens of earlier tests, and would refuse tokens that start from 1 again. Each token of this
   * service is at least the number of microseconds since 1970, and higher than every token that
   * such fakes have issued in this process.
   */
  public static FakeService withClockTokens() {
    return new FakeService(() -> nextClockToken(Instant.now()));
  }

  /** A new client with the id {@code fake}. */
  public Client client() {
    return client("fake");
  }

  /** A new client, which others see as the holder by this id. */
  public Client client(String id) {
    Objects.requireNonNull(id, "id");
    Session session =
        new Session(loop, new Workers(loop), service, id, Client.DEFAULT_TIMEOUT_MS, Map::of);
    keepers.add(session.keeper);
    return new Client(session);
  }

  /** Refuses new requests for the lock as {@code held}, without a wait, until {@link #allow}. */
  public void refuse(String resource) {
    refuse(
        resource,
        new NotAcquiredException(
            resource + " is held by other", Problem.HELD, List.of("other"), Duration.ZERO));
  }

  /** Answers new requests for the lock with this error, until {@link #allow}. */
  public void refuse(String resource, RuntimeException error) {
    Objects.requireNonNull(error, "error");
    loop.execute(() -> service.refuse(resource, error));
  }

  /** Lets requests for the lock succeed again after {@code refuse}. */
  public void allow(String resource) {
    loop.execute(() -> service.allow(resource));
  }

  /**
   * Takes the lock from its holders. Their guards are lost when this returns.
   *
   * @throws IllegalStateException if nobody holds it
   */
  public void lose(String resource) {
    Futures.join(CompletableFuture.runAsync(() -> endGrants(resource), loop));
  }

  /** The names of the locks that are held now. */
  public Set<String> held() {
    return Futures.join(CompletableFuture.supplyAsync(service::held, loop));
  }

  static long nextClockToken(Instant now) {
    long micros = ChronoUnit.MICROS.between(Instant.EPOCH, now);
    return LAST_CLOCK_TOKEN.updateAndGet(last -> Math.max(last + 1, micros));
  }

  private void endGrants(String resource) {
    List<Grant> grants = service.holders(resource);
    if (grants.isEmpty()) {
      throw new IllegalStateException("nobody holds the lock " + Json.write(resource));
    }
    grants.forEach(grant -> service.end(grant, Report.NONE));
  }

  /** Makes the grant's guard lost. Only the keeper of the client that holds it finds the grant. */
  private void tellHolder(Grant grant) {
    var ended = new Request.Release(grant, Report.NONE);
    keepers.forEach(keeper -> keeper.onEnded(ended, "the test has ended the grant"));
  }
}
