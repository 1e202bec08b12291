package leasehold;

import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import java.util.stream.Collectors;

/**
 * The lock service behind a {@link FakeService}. It takes the place of the HTTP transport, and
 * answers the client's requests from grants and queues in memory. Only the fake's event loop
 * changes or reads them.
 *
 * <p>Waiters get a lock in the order of their arrival. Grants are valid for ever, so they end only
 * by a release, a withdrawal or {@link FakeService#lose}.
 */
final class MemoryService implements Service {
  private record Waiter(Request.Acquire request, CompletableFuture<Object> answer) {}

  /**
   * This many released grants are remembered, so that a repeated release returns false instead of
   * failing. The real service forgets old grants too.
   */
  private static final int RELEASES_REMEMBERED = 10_000;

  private final EventLoop loop;
  private final LongSupplier tokens;
  private final Consumer<Grant> tellHolder;
  private final Set<Request.Release> released = new LinkedHashSet<>();
  private final Map<String, Grant> grantsByRequestId = new HashMap<>();
  private final Map<Grant, Map<String, String>> metadata = new HashMap<>();
  private final Map<String, RuntimeException> refusals = new HashMap<>();
  private final List<Waiter> waiters = new ArrayList<>();

  /**
   * {@code tellHolder} reports the end of a grant to its guard. With a real service the next
   * renewal would do that, but the fake's grants are never renewed.
   */
  MemoryService(EventLoop loop, LongSupplier tokens, Consumer<Grant> tellHolder) {
    this.loop = loop;
    this.tokens = tokens;
    this.tellHolder = tellHolder;
  }

  @Override
  @SuppressWarnings("unchecked") // Each branch of `serve` answers with the type of its request.
  public <T> CompletableFuture<Answer<T>> call(Source<T> source, long deadlineMs, long timeoutMs) {
    CompletableFuture<Answer<T>> result = new CompletableFuture<>();
    CompletableFuture<Object> answer = new CompletableFuture<>();
    Futures.step(result, answer, value -> result.complete(new Answer<>((T) value, now())));
    if (!source.beginSending()) {
      answer.cancel(false);
    }
    Futures.within(answer, () -> serve(source.next(), answer, deadlineMs));
    return result;
  }

  @Override
  public <T> CompletableFuture<Answer<T>> attempt(
      Request<T> request, long timeoutMs, long limitMs, Consumer<Throwable> onOverdue) {
    return call(new Fixed<>(request, Caller.NOBODY), Moment.steadyMs() + limitMs, limitMs);
  }

  /** Reads only the monotonic clock, so that a test which moves the wall clock loses no lock. */
  @Override
  public Moment now() {
    return new Moment(Moment.steadyMs(), 0, 0);
  }

  void refuse(String resource, RuntimeException error) {
    refusals.put(resource, error);
  }

  void allow(String resource) {
    refusals.remove(resource);
  }

  Set<String> held() {
    return grantsByRequestId.values().stream()
        .map(Grant::resource)
        .collect(Collectors.toUnmodifiableSet());
  }

  List<Grant> holders(String resource) {
    return grantsByRequestId.values().stream()
        .filter(grant -> grant.resource().equals(resource))
        .toList();
  }

  /** Ends the grant, passes the lock on to its waiters, and returns whether the grant was live. */
  boolean end(Grant grant) {
    tellHolder.accept(grant);
    boolean wasHeld = grantsByRequestId.values().remove(grant);
    metadata.remove(grant);
    serveQueue(grant.resource());
    return wasHeld;
  }

  private void release(Grant grant) {
    if (end(grant)) {
      released.add(new Request.Release(grant));
    }
    if (released.size() > RELEASES_REMEMBERED) {
      released.remove(released.iterator().next());
    }
  }

  private boolean release(Request.Release request) {
    Optional<Grant> held = holders(request.resource()).stream().filter(request::names).findAny();
    if (held.isEmpty() && !released.contains(request)) {
      String message = "token " + request.token() + " does not hold " + request.resource();
      throw new NotAcquiredException(message, Problem.of(Problem.NOT_HOLDER));
    }
    held.ifPresent(this::release);
    return held.isPresent();
  }

  private void serve(Request<?> request, CompletableFuture<Object> answer, long deadlineMs) {
    if (request instanceof Request.Acquire acquire) {
      acquire(new Waiter(acquire, answer), deadlineMs);
    } else if (request instanceof Request.Release release) {
      answer.complete(release(release));
    } else if (request instanceof Request.Withdraw withdraw) {
      withdraw(withdraw.requestId());
      answer.complete(true);
    } else if (request instanceof Request.ReadLeader read) {
      answer.complete(leader(read.resource()));
    } else if (request instanceof Request.ReadRecent read) {
      answer.complete(recentGrants(read.resource()));
    } else if (request instanceof Request.ReadGap) {
      // The fake keeps no history, so each grant looks like the lock's first.
      answer.complete(Long.MAX_VALUE);
    } else {
      answer.complete(((Request.Upkeep) request).operations().stream().map(this::apply).toList());
    }
  }

  private void withdraw(String requestId) {
    waiters.stream()
        .filter(waiter -> waiter.request().requestId().equals(requestId))
        .findAny()
        .ifPresent(waiter -> turnAway(waiter, Problem.GRANT_ENDED));
    Optional.ofNullable(grantsByRequestId.get(requestId)).ifPresent(this::release);
  }

  private Optional<Leader> leader(String resource) {
    return holders(resource).stream()
        .filter(grant -> grant.mode() == Mode.EXCLUSIVE)
        .findAny()
        .map(grant -> Leader.ofHolder(grant.clientId(), grant.token(), metadata.get(grant)));
  }

  /** Lists the live grants, the newest first. The fake keeps no history of ended grants. */
  private List<RecentGrant> recentGrants(String resource) {
    return holders(resource).stream()
        .sorted(Comparator.comparingLong(Grant::token).reversed())
        .limit(RecentGrant.COUNT_MAX)
        .map(held -> new RecentGrant(held.token(), held.mode() == Mode.SHARED, metadata.get(held)))
        .toList();
  }

  private Operation.Outcome apply(Operation operation) {
    if (operation.kind() == Operation.Kind.RENEW) {
      return new Operation.Renewed(Millis.FOR_EVER);
    }
    // Release in a later task. The release may grant the lock to a waiter, and the keeper, which is
    // in the middle of sending this request, cannot take on a new grant now.
    loop.execute(() -> release(operation.grant()));
    return new Operation.Released();
  }

  private void acquire(Waiter waiter, long deadlineMs) {
    Request.Acquire request = waiter.request();
    String resource = request.resource();
    if (grantsByRequestId.containsKey(request.requestId())) {
      waiter.answer().complete(grantsByRequestId.get(request.requestId()));
      return;
    }
    if (refusals.containsKey(resource)) {
      throw new FinalRefusal(refusals.get(resource));
    }
    if (waitsForOwnPermit(request)) {
      turnAway(waiter, Problem.WOULD_DEADLOCK);
      return;
    }
    waiters.add(waiter);
    serveQueue(resource);
    if (request.waitMs() > 0) {
      // The real transport sends a long wait in parts. The fake serves the whole wait at once, so
      // the waiter keeps its place. The call's deadline is the end of the wait plus the client's
      // timeout.
      long waitMs = deadlineMs - Client.DEFAULT_TIMEOUT_MS - Moment.steadyMs();
      loop.unlessDone(waiter.answer(), waitMs, () -> turnAway(waiter, Problem.WAIT_TIMEOUT));
    } else if (!waiter.answer().isDone()) {
      turnAway(waiter, Problem.HELD);
    }
  }

  /** Whether the request would wait for a semaphore of which the caller holds every permit. */
  private static boolean waitsForOwnPermit(Request.Acquire request) {
    String pool = request.resource();
    long own = request.holding().stream().filter(grant -> grant.resource().equals(pool)).count();
    return request.waitMs() > 0 && own >= holdersMax(request.terms());
  }

  private static int holdersMax(Request.Terms terms) {
    return terms.permits().orElse(Integer.MAX_VALUE);
  }

  private void turnAway(Waiter waiter, String code) {
    String resource = waiter.request().resource();
    List<String> holders = holders(resource).stream().map(Grant::clientId).toList();
    waiters.remove(waiter);
    String message = resource + " is held by " + String.join(", ", holders);
    waiter
        .answer()
        .completeExceptionally(new NotAcquiredException(message, code, holders, Duration.ZERO));
    serveQueue(resource);
  }

  private void serveQueue(String resource) {
    for (var next = nextToGrant(resource); next.isPresent(); next = nextToGrant(resource)) {
      Waiter waiter = next.get();
      Request.Terms terms = waiter.request().terms();
      Grant grant =
          new Grant(
              resource,
              terms.clientId(),
              terms.mode(),
              tokens.getAsLong(),
              terms.ttlMs(),
              Millis.FOR_EVER,
              lowestFreeSlot(resource, terms));
      metadata.put(grant, terms.metadata());
      waiters.remove(waiter);
      grantsByRequestId.put(waiter.request().requestId(), grant);
      waiter.answer().complete(grant);
    }
  }

  private OptionalInt lowestFreeSlot(String resource, Request.Terms terms) {
    if (terms.permits().isEmpty()) {
      return OptionalInt.empty();
    }
    BitSet taken = new BitSet();
    holders(resource).forEach(grant -> grant.slot().ifPresent(taken::set));
    return OptionalInt.of(taken.nextClearBit(0));
  }

  private Optional<Waiter> nextToGrant(String resource) {
    return waiters.stream()
        .filter(waiter -> waiter.request().resource().equals(resource))
        .findFirst()
        .filter(first -> isFreeFor(resource, first.request().terms()));
  }

  private boolean isFreeFor(String resource, Request.Terms terms) {
    List<Grant> holders = holders(resource);
    return holders.size() < holdersMax(terms)
        && holders.stream().map(Grant::mode).noneMatch(terms.mode()::conflictsWith);
  }
}
