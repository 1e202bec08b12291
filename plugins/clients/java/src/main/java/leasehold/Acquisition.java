package leasehold;

import java.security.SecureRandom;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.stream.Stream;

/** One call for a lock, on the event loop: the parts of its wait, and the clean-up if it fails. */
final class Acquisition extends Call<Guard> implements Service.Source<Grant> {
  /** The service's limit. */
  static final int HOLDING_MAX = 256;

  /** Long enough to pass over a frozen server. */
  static final long CLEAN_UP_MS = 2_500;

  /** Proxies cut a request that is silent for 30 s or more. */
  private static final long PART_MAX_MS = 25_000;

  /** Keeps callers that were turned away together from returning together. */
  private static final long JITTER_MS = 100;

  /** A node stores an id of this length without an allocation. */
  private static final int REQUEST_ID_LENGTH = 23;

  private static final String DIGITS =
      "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

  private static final SecureRandom RANDOM = new SecureRandom();

  private static final String LATE_GRANT =
      "the lock was granted, but the response arrived after the grant's validity had run out";

  /** A {@link LockRequest} as it was at the call. */
  record Options(
      String resource,
      Request.Terms terms,
      long waitMs,
      boolean shedsEarly,
      long maxHoldMs,
      List<Guard> holding,
      Caller caller) {
    /** The same for one of several locks. */
    Options forLock(String resource, long waitLeftMs, List<Guard> held) {
      return new Options(resource, terms, waitLeftMs, shedsEarly, maxHoldMs, held, caller);
    }
  }

  private final Options options;
  private final long waitEndsMs;
  private final long deadlineMs;

  /** Set by the transport. It is kept here because it must last through all parts of the wait. */
  boolean isWaiter;

  /** Set by the transport for an attempt that must leave out the wait. */
  boolean omitsWait;

  private String requestId = newRequestId();
  private Request.Wait part = Request.Wait.NONE;
  private Runnable cancelStep = () -> {};

  /** The batch that has carried the first attempt. It is done from the start if there is none. */
  private CompletableFuture<?> batch = CompletableFuture.completedFuture(null);

  // The monitor guards these, because requests leave on other threads.
  private int sends;

  /** The attempts that may have got a grant. A refusal counts until the call goes on after it. */
  private int sendsInDoubt;

  Acquisition(Session session, Options options, Executor delivery) {
    super(session, new WaitFuture<>(), delivery);
    this.options = options;
    waitEndsMs = Moment.steadyMs() + options.waitMs();
    deadlineMs = waitEndsMs + session.timeoutMs;
  }

  @Override
  void begin() {
    refuseReentry();
    ask();
  }

  @Override
  public Request<Grant> next() {
    if (options.waitMs() > 0) {
      long leftMs = Math.max(1, waitEndsMs - Moment.steadyMs());
      boolean isLast = leftMs <= PART_MAX_MS;
      part =
          new Request.Wait(Math.min(leftMs, PART_MAX_MS), !isLast, isLast && options.shedsEarly());
    }
    List<Grant> holding = stillHeld().limit(HOLDING_MAX).toList();
    Request.Wait wait = omitsWait ? Request.Wait.NONE : part;
    return new Request.Acquire(options.resource(), options.terms(), requestId, wait, holding);
  }

  @Override
  public Caller caller() {
    return options.caller();
  }

  @Override
  public synchronized boolean beginSending() {
    // The caller may have given up a moment ago, with the abort still on its way to the loop.
    if (result.isDone() || outcome.isDone()) {
      return false;
    }
    sends++;
    sendsInDoubt++;
    return true;
  }

  @Override
  public synchronized void onNotForwarded() {
    sends--;
    sendsInDoubt--;
  }

  @Override
  public synchronized boolean mayBeBatched() {
    return sends == 0 && options.terms().permits().isEmpty() && options.holding().isEmpty();
  }

  @Override
  public void onJoinedBatch(CompletableFuture<?> batch) {
    this.batch = batch;
  }

  /** Begins with the time, so that consecutive ids lie together in the node's sorted map. */
  static String newRequestId() {
    var id = new StringBuilder();
    long nowMs = System.currentTimeMillis();
    for (int unit = 62 * 62 * 62; unit > 0; unit /= 62) {
      id.append(DIGITS.charAt(Math.floorMod(nowMs / unit, 62)));
    }
    // Without padding, each character of Base64 is as likely as any other.
    byte[] bytes = new byte[18];
    RANDOM.nextBytes(bytes);
    id.append(Base64.getEncoder().encodeToString(bytes).replace("+", "").replace("/", ""));
    return id.length() < REQUEST_ID_LENGTH ? newRequestId() : id.substring(0, REQUEST_ID_LENGTH);
  }

  private Stream<Grant> stillHeld() {
    return options.holding().stream()
        .filter(guard -> guard.state() != Guard.State.LOST)
        .map(guard -> guard.hold.grant);
  }

  private void refuseReentry() {
    Request.Terms terms = options.terms();
    for (Grant held : stillHeld().toList()) {
      if (held.resource().equals(options.resource()) && held.mode().conflictsWith(terms.mode())) {
        String message = "the caller already holds the lock %s, and locks are not reentrant";
        String code = options.waitMs() > 0 ? Problem.WOULD_DEADLOCK : Problem.HELD;
        throw new NotAcquiredException(
            message.formatted(Json.write(held.resource())),
            code,
            List.of(held.clientId()),
            Duration.ZERO);
      }
    }
  }

  private void ask() {
    omitsWait = false;
    var call = session.service.call(this, deadlineMs, Service.ATTEMPT_MAX_MS);
    cancelStep = () -> call.cancel(false);
    Futures.step(outcome, call, this::onGrant, this::onError);
  }

  private void askAgain(long pauseMs, String why) {
    if (Moment.steadyMs() + pauseMs >= deadlineMs) {
      throw new UnavailableException(why);
    }
    session.loop.log().debug("asking for " + Json.write(options.resource()) + " again: " + why);
    cancelStep = session.loop.schedule(pauseMs, () -> Futures.within(outcome, this::ask))::cancel;
  }

  private void onGrant(Service.Answer<Grant> granted) {
    if (Renewal.isShortAfterWait(granted.value(), session.service.now().since(granted.sent()))) {
      askAgain(0, "the wait has used up too much of the grant's validity");
      return;
    }
    Optional<Hold> hold = session.keeper.keep(granted, options.maxHoldMs());
    if (hold.isPresent()) {
      outcome.complete(new Guard(session, hold.get()));
    } else {
      // A repeat renews the grant.
      askAgain(Millis.random(JITTER_MS), LATE_GRANT);
    }
  }

  private void onError(Throwable error) {
    Problem problem =
        error instanceof NotAcquiredException refusal ? refusal.problem() : Problem.NONE;
    long waitLeftMs = waitEndsMs - Moment.steadyMs();
    if (problem.code().equals(Problem.GRANT_ENDED)) {
      requestId = newRequestId();
      forgetDoubts();
      askAgain(Millis.random(JITTER_MS), LATE_GRANT);
    } else if (isShedForNow(problem) && waitLeftMs > 0) {
      // Unlike the other two answers, this one says nothing about the earlier attempts.
      synchronized (this) {
        sendsInDoubt--;
      }
      askAgain(
          Math.min(problem.shedPauseMs() + Millis.random(JITTER_MS), waitLeftMs), problem.detail());
    } else if (endsOnlyThePart(problem)) {
      forgetDoubts();
      askAgain(0, "one request's share of the wait has elapsed");
    } else if (isOwnHolder(problem)) {
      String message = "%s; this client already holds the lock %s, and locks are not reentrant";
      String resource = Json.write(options.resource());
      outcome.completeExceptionally(
          new NotAcquiredException(message.formatted(error.getMessage(), resource), problem));
    } else {
      outcome.completeExceptionally(
          error instanceof Service.FinalRefusal ? error.getCause() : error);
    }
  }

  private synchronized void forgetDoubts() {
    sendsInDoubt = 0;
  }

  private boolean isOwnHolder(Problem problem) {
    return problem.meansNotFree()
        && options.terms().permits().isEmpty()
        && problem.holders().contains(options.terms().clientId())
        && session.keeper.holds(options.resource());
  }

  private boolean isShedForNow(Problem problem) {
    return problem.code().equals(Problem.SHED)
        && problem.retryAfterMs() > 0
        && !options.shedsEarly();
  }

  /** A policy may have shortened the whole wait. */
  private boolean endsOnlyThePart(Problem problem) {
    return problem.code().equals(Problem.WAIT_TIMEOUT)
        && part.keepsPlace()
        && problem.policy().isEmpty();
  }

  @Override
  void discard(Guard guard) {
    guard.closeAsync(options.caller());
    // The keeper completes this under its monitor, and the end of a call takes that of the session.
    // A shutdown takes the two in the opposite order.
    guard.hold.freed.thenAcceptAsync(finished::complete, session.loop);
  }

  @Override
  void fail(Throwable error) {
    cancelStep.run();
    tellCaller(error);
    if (mayHaveLeftSomething(error)) {
      cleanUp().thenAccept(finished::complete);
    } else {
      finished.complete(true);
    }
  }

  /** A withdrawal can overtake an open batch, so another one follows when that batch has ended. */
  private CompletableFuture<Boolean> cleanUp() {
    var withdrawn = session.cleanUp(options.resource(), options.caller(), this::withdraw);
    var bothEnded = CompletableFuture.allOf(withdrawn, batch).exceptionally(failure -> null);
    return batch.isDone() ? withdrawn : bothEnded.thenCompose(ended -> cleanUp());
  }

  private synchronized boolean mayHaveLeftSomething(Throwable error) {
    boolean isUnanswered =
        error instanceof UnavailableException || error instanceof CancellationException;
    // The heap may have run out between the grant and its guard.
    boolean isInDoubt = isUnanswered || error instanceof Error;
    // An attempt before a refused one may have been granted.
    return isInDoubt ? sends > 0 : sendsInDoubt > 1;
  }

  /** Each repeat of the clean-up tries this route first, because a gateway's routes may change. */
  private CompletableFuture<Boolean> withdraw(Caller caller) {
    var withdraw = new Request.Withdraw(options.resource(), options.terms().clientId(), requestId);
    return call(withdraw, caller, Moment.steadyMs() + CLEAN_UP_MS)
        .thenCompose(
            isWithdrawn ->
                isWithdrawn ? CompletableFuture.completedFuture(true) : cancelWait(caller));
  }

  /**
   * Leaves the queue if a gateway lacks the route for withdrawals. If the request is not in the
   * queue, a repeat finds its grant, or makes one.
   */
  private CompletableFuture<Boolean> cancelWait(Caller caller) {
    long untilMs = Moment.steadyMs() + CLEAN_UP_MS;
    var cancel = new Request.CancelWait(options.terms().clientId(), requestId);
    return call(cancel, caller, untilMs)
        .thenCompose(
            wasInLine ->
                wasInLine
                    ? CompletableFuture.completedFuture(true)
                    : findAndRelease(caller, untilMs));
  }

  private CompletableFuture<Boolean> findAndRelease(Caller caller, long untilMs) {
    var repeat =
        new Request.Acquire(
            options.resource(), options.terms(), requestId, Request.Wait.NONE, List.of());
    return call(repeat, caller, untilMs)
        .thenCompose(grant -> call(new Request.Release(grant), caller, untilMs));
  }

  private <T> CompletableFuture<T> call(Request<T> request, Caller caller, long untilMs) {
    return session
        .service
        .call(new Service.Fixed<>(request, caller), untilMs, CLEAN_UP_MS / 2)
        .thenApply(Service.Answer::value);
  }
}
