package leasehold;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;

/**
 * A lock service in memory, for the tests of an application. Its clients are real ones without
 * sockets: they exclude each other, wait in line and get rising tokens. No lock expires, and the
 * wall clock is never read. It has no policies, and does not find a deadlock between two callers.
 */
public final class FakeService {
  private final EventLoop loop = new EventLoop();
  private final MemoryService service = new MemoryService(loop);
  private final List<Keeper> keepers = new CopyOnWriteArrayList<>();

  /** A service in which every lock is free. */
  public FakeService() {}

  /** A new client with the id {@code fake}. */
  public Client client() {
    return client("fake");
  }

  /** A new client, which others see as the holder by this id. */
  public Client client(String id) {
    Objects.requireNonNull(id, "id");
    Session session =
        new Session(loop, new Workers(loop), service, id, Client.DEFAULT_TIMEOUT_MS, Map::of);
    keepers.add(session.keeper());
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

  /** Ends a refusal. */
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

  private void endGrants(String resource) {
    List<Grant> grants = service.holders(resource);
    if (grants.isEmpty()) {
      throw new IllegalStateException("nobody holds the lock " + Json.write(resource));
    }
    var how =
        new Operation.Failed("the test has ended the grant", Problem.of(Problem.GRANT_ENDED), null);
    for (Grant grant : grants) {
      keepers.forEach(keeper -> keeper.onEnded(grant, how));
      service.release(grant);
    }
  }
}
