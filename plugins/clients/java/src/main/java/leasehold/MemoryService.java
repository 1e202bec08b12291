package leasehold;

import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collections;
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
  private final Set<Map.Entry<String, Long>> released = new LinkedHashSet<>();
  private final Map<String, Grant> grantsByRequestId = new HashMap<>();
  private final Map<Grant, Request.Terms> termsByGrant = new HashMap<>();
  private final MemoryJobs jobs = new MemoryJobs();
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

  /** Ends a live grant, and remembers it if it is the run of a job. */
  void end(Grant grant, Report report) {
    termsByGrant.get(grant).job().ifPresent(job -> jobs.add(grant.resource(), job, report));
    passOn(grant);
  }

  private void passOn(Grant grant) {
    tellHolder.accept(grant);
    grantsByRequestId.values().remove(grant);
    termsByGrant.remove(grant);
    serveQueue(grant.resource());
  }

  private boolean release(Request.Release request) {
    Optional<Grant> held = holders(request.resource()).stream().filter(request::names).findAny();
    var grantId = Map.entry(request.resource(), request.token());
    if (held.isEmpty() && !released.contains(grantId)) {
      String message = "token " + request.token() + " does not hold " + request.resource();
      throw new NotAcquiredException(message, Problem.of(Problem.NOT_HOLDER));
    }
    held.ifPresent(grant -> end(grant, request.report()));
    released.add(grantId);
    if (released.size() > RELEASES_REMEMBERED) {
      released.remove(released.iterator().next());
    }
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
    } else {
      int count = ((Request.Upkeep) request).operations().size();
      answer.complete(Collections.nCopies(count, new Operation.Renewed(Millis.FOR_EVER)));
    }
  }

  private void withdraw(String requestId) {
    waiters.stream()
        .filter(waiter -> waiter.request().requestId().equals(requestId))
        .findAny()
        .ifPresent(waiter -> turnAway(waiter, Problem.GRANT_ENDED));
    Optional.ofNullable(grantsByRequestId.get(requestId)).ifPresent(this::passOn);
  }

  private Optional<Leader> leader(String resource) {
    return holders(resource).stream()
        .filter(grant -> grant.mode() == Mode.EXCLUSIVE)
        .findAny()
        .map(it -> Leader.ofHolder(it.clientId(), it.token(), termsByGrant.get(it).metadata()));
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
    boolean isTryOfFreeLock = request.waitMs() == 0 && holders(resource).isEmpty();
    if (isTryOfFreeLock && jobs.hasRun(resource, request.terms().job())) {
      throw new NotAcquiredException("the job " + resource + " has already run");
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
      termsByGrant.put(grant, terms);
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
