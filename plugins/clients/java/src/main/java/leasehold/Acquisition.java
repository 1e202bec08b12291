package leasehold;

import java.security.SecureRandom;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.stream.Stream;

/**
 * One acquire of one lock, from the application's call until it has a {@link Guard} or an error. It
 * runs on the event loop.
 *
 * <p>The transport retries failed attempts. This class reads the service's final answers, and asks
 * again where the call can still succeed: after a shed (a refusal because of load), after a grant
 * that arrived with too little of its time left, and after each part of a long wait. A long wait is
 * sent as several requests, its parts. They have the same request id, by which the service
 * recognises a repeat, so the caller keeps its place in the lock's queue.
 *
 * <p>If the call fails or is cancelled, an attempt may still be queued or may have been granted.
 * The lock would then be held by nobody until its TTL ends. So the call counts what it has sent,
 * and cleans up by withdrawing its request id, which ends both a wait and a grant.
 */
final class Acquisition extends Call<Guard> implements Service.Source<Grant> {
  /** The service accepts this many grants in an acquire's list of locks that the caller holds. */
  static final int HOLDING_MAX = 256;

  /**
   * The time limit of a clean-up. An attempt gets half, so a frozen server leaves time for another.
   */
  static final long CLEAN_UP_MS = 2_500;

  /** The longest part of a wait. Proxies cut a request that is silent for 30 s or more. */
  private static final long PART_MAX_MS = 25_000;

  /** The longest random extra pause, so that callers refused together do not all retry together. */
  private static final long JITTER_MS = 100;

  /** A node stores a request id of this length without a heap allocation. */
  private static final int REQUEST_ID_LENGTH = 23;

  private static final String DIGITS =
      "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

  private static final SecureRandom RANDOM = new SecureRandom();

  private static final String LATE_GRANT =
      "the lock was granted, but the response arrived after the grant's validity had run out";

  /** The settings of a {@link LockRequest}, copied when the call is made. */
  record Options(
      String resource,
      Request.Terms terms,
      long waitMs,
      boolean shedsEarly,
      long maxHoldMs,
      List<Guard> holding,
      Caller caller) {
    /** The options for one lock of a request for several locks. */
    Options forLock(String resource, long waitLeftMs, List<Guard> held) {
      return new Options(resource, terms, waitLeftMs, shedsEarly, maxHoldMs, held, caller);
    }
  }

  private final Options options;
  private final long waitEndsMs;
  private final long deadlineMs;

  /**
   * Whether every further attempt must include the wait. That is so once the acquire may have a
   * place in the lock's queue, or once an attempt that left the wait out (see {@link #omitsWait})
   * has been refused. The transport sets this field, which is kept here because it must last
   * through all parts of the wait.
   */
  boolean isWaiter;

  /**
   * Set by the transport during a burst of acquires, when the next attempt must leave out the wait
   * so that it does not occupy a connection for long.
   */
  boolean omitsWait;

  private String requestId = newRequestId();
  private Request.Wait part = Request.Wait.NONE;

  /** Cancels the request that is under way, or the timer for the next one. */
  private Runnable cancelStep = () -> {};

  /** The batch that carried the first attempt, or a completed future if there was no batch. */
  private CompletableFuture<?> batch = CompletableFuture.completedFuture(null);

  /** The number of attempts that may have reached a node. */
  private int sends;

  /**
   * The number of attempts that may have got a grant. A refused attempt is taken out only if the
   * call goes on. So if the call ends with a refusal, 1 stands for that refused attempt, and more
   * than 1 means that an earlier attempt may have a grant to withdraw.
   */
  private int sendsInDoubt;

  /** The grant of a job whose work has never begun, or null. */
  private volatile Grant unusedRun;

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
  public boolean beginSending() {
    // The caller may have cancelled a moment ago, and the event loop may not have handled that yet.
    if (result.isDone() || outcome.isDone()) {
      return false;
    }
    sends++;
    sendsInDoubt++;
    return true;
  }

  @Override
  public void onNotForwarded() {
    sends--;
    sendsInDoubt--;
  }

  @Override
  public boolean mayBeBatched() {
    return sends == 0
        && !isRun()
        && options.terms().permits().isEmpty()
        && options.holding().isEmpty();
  }

  @Override
  public void onJoinedBatch(CompletableFuture<?> batch) {
    this.batch = batch;
  }

  /**
   * Makes an id of four base-62 digits of the time, followed by random letters and digits. The time
   * comes first so that consecutive ids lie together in the node's sorted map.
   */
  static String newRequestId() {
    var id = new StringBuilder();
    long nowMs = System.currentTimeMillis();
    for (int unit = 62 * 62 * 62; unit > 0; unit /= 62) {
      id.append(DIGITS.charAt(Math.floorMod(nowMs / unit, 62)));
    }
    // 18 bytes need no Base64 padding, so every character is equally likely. If too few letters and
    // digits remain, the method starts again.
    byte[] bytes = new byte[18];
    RANDOM.nextBytes(bytes);
    id.append(Base64.getEncoder().encodeToString(bytes).replace("+", "").replace("/", ""));
    return id.length() < REQUEST_ID_LENGTH ? newRequestId() : id.substring(0, REQUEST_ID_LENGTH);
  }

  private boolean isRun() {
    return options.terms().job().isPresent();
  }

  private Stream<Grant> stillHeld() {
    return options.holding().stream()
        .filter(guard -> guard.state() != Guard.State.LOST)
        .map(guard -> guard.hold.grant);
  }

  /** Fails at once if the caller itself holds the lock in a mode that conflicts with this call. */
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
    Optional<Hold> hold = session.keeper.keep(granted, options.maxHoldMs(), isRun());
    if (hold.isPresent()) {
      outcome.complete(new Guard(session, hold.get()));
    } else {
      // The grant's validity ran out on the way. Repeating the request id renews the grant.
      askAgain(Millis.random(JITTER_MS), LATE_GRANT);
    }
  }

  private void onError(Throwable error) {
    Problem problem =
        error instanceof NotAcquiredException refusal ? refusal.problem() : Problem.NONE;
    long waitLeftMs = waitEndsMs - Moment.steadyMs();
    if (problem.code().equals(Problem.GRANT_ENDED)) {
      // The grant ended before its answer arrived. Only a new request id can get another grant.
      requestId = newRequestId();
      forgetDoubts();
      askAgain(Millis.random(JITTER_MS), LATE_GRANT);
    } else if (problem.isDelay() || (isShedForNow(problem) && waitLeftMs > 0)) {
      // A shed shows only that this attempt got nothing. An earlier one may have been granted.
      sendsInDoubt--;
      // The pause after a delay leaves half of the remaining wait for the retry.
      long pauseMaxMs = problem.isDelay() ? Math.max(0, waitLeftMs / 2) : waitLeftMs;
      askAgain(
          Math.min(problem.shedPauseMs() + Millis.random(JITTER_MS), pauseMaxMs), problem.detail());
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

  /** Notes an answer which shows that no attempt so far has left a grant. */
  private void forgetDoubts() {
    sendsInDoubt = 0;
  }

  private boolean isOwnHolder(Problem problem) {
    return problem.meansNotFree()
        && options.terms().permits().isEmpty()
        && problem.holders().contains(options.terms().clientId())
        && session.keeper.holds(options.resource());
  }

  /**
   * Whether the service shed the request and named a time for a retry that the caller will make.
   */
  private boolean isShedForNow(Problem problem) {
    return problem.code().equals(Problem.SHED)
        && problem.retryAfterMs() > 0
        && !options.shedsEarly();
  }

  /**
   * Whether only one part of the wait has timed out, so that the next part must follow. If the
   * problem names a policy, that policy has shortened the whole wait, and the call is over.
   */
  private boolean endsOnlyThePart(Problem problem) {
    return problem.code().equals(Problem.WAIT_TIMEOUT)
        && part.keepsPlace()
        && problem.policy().isEmpty();
  }

  @Override
  void discard(Guard guard) {
    if (isRun()) {
      withdrawGrant(guard);
    } else {
      guard.closeAsync(options.caller());
    }
    // The keeper completes `freed` under its monitor, and finishing a call takes the session's
    // monitor. A shutdown takes the two in the opposite order, so finishing inline could deadlock.
    guard.hold.freed.thenAcceptAsync(finished::complete, session.loop);
  }

  /** Closes this call's guard by a withdrawal, because a release would count as a run. */
  void withdrawGrant(Guard guard) {
    if (guard.markClosed()) {
      unusedRun = guard.hold.grant;
      session.keeper.withdraw(guard.hold, this::cleanUp);
    }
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

  /**
   * Withdraws the request id. A withdrawal can overtake a batch that is still in flight, and the
   * service remembers only a limited number of withdrawals. So a second withdrawal follows when
   * that batch has ended.
   */
  private CompletableFuture<Boolean> cleanUp() {
    var withdrawn = session.cleanUp(options.resource(), options.caller(), this::withdraw);
    var bothEnded = CompletableFuture.allOf(withdrawn, batch).exceptionally(failure -> null);
    return batch.isDone() ? withdrawn : bothEnded.thenCompose(ended -> cleanUp());
  }

  /** Whether the service may have a place in the queue or a grant for this failed call. */
  private boolean mayHaveLeftSomething(Throwable error) {
    boolean isUnanswered =
        error instanceof UnavailableException || error instanceof CancellationException;
    // An OutOfMemoryError may have struck after the grant arrived and before its guard was made.
    boolean isInDoubt = isUnanswered || error instanceof Error;
    // If the call ended with a refusal, only an attempt before the refused one can have a grant.
    return isInDoubt ? sends > 0 : sendsInDoubt > 1;
  }

  /**
   * Makes one attempt at the clean-up. Every repeat tries the route for withdrawals first, even if
   * a gateway lacked it before, because the gateway's routes may change.
   */
  private CompletableFuture<Boolean> withdraw(Caller caller) {
    var withdraw = new Request.Withdraw(options.resource(), options.terms().clientId(), requestId);
    return call(withdraw, caller, Moment.steadyMs() + CLEAN_UP_MS)
        .thenCompose(
            isWithdrawn -> {
              if (isWithdrawn) {
                return CompletableFuture.completedFuture(true);
              }
              return isRun() ? releaseUnusedRun(caller) : cancelWait(caller);
            });
  }

  /**
   * Cleans up after a job behind a gateway that lacks the route for withdrawals. A grant that never
   * arrived is left to expire, because a repeat of the acquire could use up the period.
   */
  private CompletableFuture<Boolean> releaseUnusedRun(Caller caller) {
    if (unusedRun == null) {
      return CompletableFuture.completedFuture(true);
    }
    var unused = new Report(true, Report.Outcome.FAILED, OptionalLong.of(0));
    return call(new Request.Release(unusedRun, unused), caller, Moment.steadyMs() + CLEAN_UP_MS);
  }

  /**
   * Cleans up behind a gateway that lacks the route for withdrawals, by leaving the lock's queue.
   * If the request was not queued, it may have been granted.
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

  /** Repeats the acquire, which returns its grant or makes a new one, and releases that grant. */
  private CompletableFuture<Boolean> findAndRelease(Caller caller, long untilMs) {
    var repeat =
        new Request.Acquire(
            options.resource(), options.terms(), requestId, Request.Wait.NONE, List.of());
    return call(repeat, caller, untilMs)
        .thenCompose(grant -> call(new Request.Release(grant, Report.NONE), caller, untilMs));
  }

  private <T> CompletableFuture<T> call(Request<T> request, Caller caller, long untilMs) {
    return session
        .service
        .call(new Service.Fixed<>(request, caller), untilMs, CLEAN_UP_MS / 2)
        .thenApply(Service.Answer::value);
  }
}
