package leasehold;

import java.util.Optional;

/**
 * The state machine of one grant. It reads no clock and sends nothing: the {@link Keeper} passes
 * the time in, and asks what is due. docs/client-design.md has the rules.
 *
 * <p>{@link State} says how the renewals are going, and {@link Phase} says why the client still
 * keeps the grant. The work may rely on the lock only in the phase {@code HELD}.
 *
 * <p>A validity counts from when its request was sent, on the clock that has run furthest. So it
 * ends before the service can give the lock to somebody else, however late the answer came. Each
 * question of the guard first calls {@link #advance}, so no loss depends on a timer. No step leads
 * back to {@code HELD}, because the work may already have been told to stop.
 */
final class Renewal {
  /** The validity ends this much early, so that the report of a loss is not late. */
  static final long LEAD_MS = 50;

  /** The time that work gets to stop after the longest hold, before its grant is released. */
  static final long GRACE_MS = 1_000;

  // Each share is a part of the TTL.
  private static final double RENEW_AT_SHARE = 2.0 / 3;
  private static final double BEGIN_WITH_SHARE = 3.0 / 5;
  private static final double EARLY_SHARE = 1.0 / 10;
  private static final double ALONE_BELOW_SHARE = 1.0 / 2;
  private static final double BACKOFF_SHARE = 1.0 / 20;

  /** Several retries fit into an election, whatever the TTL. */
  private static final long BACKOFF_MAX_MS = 300;

  enum State {
    /** The last answer was good. */
    CONFIRMED,
    /** An attempt is under way. */
    SENDING,
    /** The last attempt has failed. */
    BACKOFF,
    /** An operator is freeing the lock, so it cannot be renewed. */
    DRAINING,
    /** The validity has ended, although the service may still have the grant. */
    EXPIRED,
    /** The service no longer has the grant, or {@link Leftovers} repeats its release. */
    ENDED
  }

  enum Phase {
    /** The work runs, and the grant is renewed. */
    HELD,
    /** The client is closing. The work was told to stop, and the grant is renewed until it has. */
    STOPPING,
    /** The longest hold is over. The grant is released soon, even if the work hangs. */
    HELD_TOO_LONG,
    /** The work has ended, and the grant is kept until its at-least time. */
    LINGERING,
    /** The release is under way. */
    RELEASING,
    /** The keeper lets go of the grant. Unless it has ended, the end of the work releases it. */
    DROPPED
  }

  /** Why the work can no longer rely on the lock. */
  record Loss(String reason, Problem problem, Throwable cause) {}

  private final long ttlMs;
  private final long maxHoldMs;
  private final Moment began;
  private long atLeastMs;
  private State state = State.CONFIRMED;
  private Phase phase = Phase.HELD;
  private boolean hasWorkEnded;
  private Operation.Failed lastFailure;
  private Loss loss;
  private Moment heldTooLongSince;
  private Moment lastAttempt;
  private long earlyMs;

  // Both spans count from the sending of the last request that was confirmed.
  private Moment sent;
  private long validForMs;
  private long nextAttemptAfterMs;

  Renewal(Grant grant, Moment sent, Moment now, long maxHoldMs) {
    this.sent = sent;
    this.maxHoldMs = maxHoldMs;
    began = now;
    lastAttempt = now;
    ttlMs = grant.ttlMs();
    validForMs = grant.validForMs() - LEAD_MS;
    nextAttemptAfterMs = regularRenewalMs();
    earlyMs = ofTtl(EARLY_SHARE);
  }

  /**
   * Whether a long wait has left a new grant too little validity.
   *
   * <p>The service's margin for clock drift grows with the wait. A repeat of the acquire does not
   * wait, so it brings the whole validity. If the request took less than a TTL, the cause is a slow
   * network, and a repeat would gain nothing.
   */
  static boolean isShortAfterWait(Grant grant, long tookMs) {
    long leftMs = grant.validForMs() - LEAD_MS - tookMs;
    return tookMs > grant.ttlMs() && leftMs < grant.ttlMs() * BEGIN_WITH_SHARE;
  }

  State state() {
    return state;
  }

  Phase phase() {
    return phase;
  }

  Optional<Loss> loss() {
    return Optional.ofNullable(loss);
  }

  boolean isFailing() {
    return lastFailure != null;
  }

  boolean isUncertain() {
    return phase == Phase.HELD && isFailing();
  }

  /** Whether the keeper must still renew or release the grant when its time comes. */
  boolean needsTimer() {
    return phase != Phase.RELEASING && phase != Phase.DROPPED;
  }

  /** Whether only its at-least time keeps the grant. After that time its release is due. */
  boolean isKeptForAtLeast(Moment now) {
    return phase == Phase.LINGERING && untilReleaseMs(now) > 0;
  }

  void keepAtLeast(long atLeastMs) {
    this.atLeastMs = atLeastMs;
  }

  /** Lets time pass. A loss is final, whatever the clocks and the answers say later. */
  void advance(Moment now) {
    if (isRenewedForWork() && holdLeftMs(now) <= 0) {
      heldTooLongSince = now;
      lose(
          Phase.HELD_TOO_LONG,
          new Loss("the lock reached its maximum hold time (maxHold)", Problem.NONE, null));
    }
    if (isRenewedForWork() && validityLeftMs(now) <= 0) {
      state = State.EXPIRED;
      Throwable cause = lastFailure == null ? null : lastFailure.cause();
      lose(Phase.DROPPED, new Loss(whyExpired(now), Problem.NONE, cause));
    }
  }

  private String whyExpired(Moment now) {
    // The clocks differ by a few milliseconds even without a jump.
    if (validForMs - now.sinceWithoutWall(sent) > LEAD_MS) {
      return "the wall clock has jumped past the end of its validity, as it does when a test moves"
          + " the clock or the machine was suspended";
    }
    String why =
        isFailing() ? lastFailure.message() : "no renewal was answered, or the process was paused";
    return "no renewal was confirmed in time (" + why + ")";
  }

  /** How long the work may rely on the lock. */
  long remainingMs(Moment now) {
    advance(now);
    return phase == Phase.HELD ? Math.min(validityLeftMs(now), holdLeftMs(now)) : 0;
  }

  long validityLeftMs(Moment now) {
    return validForMs - now.since(sent);
  }

  /** The time until {@link #advance} changes the state. */
  long untilChangeMs(Moment now) {
    return isRenewedForWork() ? Math.min(validityLeftMs(now), holdLeftMs(now)) : Millis.FOR_EVER;
  }

  /** The time until an operation is due. */
  long untilOperationMs(Moment now) {
    if (!needsTimer()) {
      return Millis.FOR_EVER;
    }
    long validityLeftMs = validityLeftMs(now);
    boolean mayRenew = isRenewable() && validityLeftMs > 0;
    long untilRenewalMs = mayRenew ? nextAttemptAfterMs - now.since(sent) : Millis.FOR_EVER;
    if (isRenewedForWork()) {
      return untilRenewalMs;
    }
    long untilReleaseMs = untilReleaseMs(now);
    long lastsMs = phase == Phase.LINGERING ? leftWithoutMarginMs(now) : validityLeftMs;
    boolean lastsUntilRelease = lastsMs > untilReleaseMs;
    return lastsUntilRelease ? untilReleaseMs : Math.min(untilRenewalMs, untilReleaseMs);
  }

  /** How much too early a renewal may join a request, so that many locks come to share few. */
  long earlyMs() {
    return isRenewedForWork() && state == State.CONFIRMED ? earlyMs : 0;
  }

  /** The time until a retry goes alone, because a gateway may be failing every batch. */
  long untilAloneMs(Moment now) {
    boolean isUnanswered = isFailing() && !lastFailure.isFromLeasehold();
    return isUnanswered ? validityLeftMs(now) - ofTtl(ALONE_BELOW_SHARE) : Millis.FOR_EVER;
  }

  /** Whether the answer to a renewal that was asked for then could still extend the validity. */
  boolean canGainFrom(Moment asked) {
    return needsTimer() && asked.steady() > sent.steady();
  }

  /** Notes that the operation that is due is being sent, and says which operation that is. */
  Operation.Kind beginOperation(Moment now) {
    if (!isRenewedForWork() && untilReleaseMs(now) <= 0) {
      phase = Phase.RELEASING;
      return Operation.Kind.RELEASE;
    }
    state = State.SENDING;
    lastAttempt = now;
    // The attempt ends or is overdue sooner, unless an OutOfMemoryError swallows that news.
    nextAttemptAfterMs = now.since(sent) + Math.max(1, ttlMs / 4);
    return Operation.Kind.RENEW;
  }

  /**
   * Takes the outcome of a renewal. Attempts overlap, so outcomes come in any order. The jitter,
   * from 0 to 1, spreads the retries of clients.
   */
  void onOutcome(Operation.Outcome outcome, Moment asked, Moment now, double jitter) {
    advance(now);
    boolean isNewest = asked.steady() >= lastAttempt.steady();
    boolean counts = isNewest || isStillNews(outcome, asked);
    if (!needsTimer() || !counts) {
      return;
    }
    if (outcome instanceof Operation.Renewed renewed) {
      onRenewed(renewed.validForMs() - LEAD_MS, asked, now);
    } else if (outcome instanceof Operation.Failed failed) {
      onFailed(failed, now, jitter);
    } else {
      // The batch was refused, and a smaller request may pass at once.
      nextAttemptAfterMs = now.since(sent);
    }
    if (isRenewable() && (isNewest || state == State.BACKOFF)) {
      state = isFailing() ? State.BACKOFF : State.CONFIRMED;
    }
  }

  /** If this leads to {@link Phase#RELEASING}, the caller must release the grant. */
  void endWork(Moment now) {
    advance(now);
    hasWorkEnded = true;
    boolean mustStay = atLeastMs > Math.max(0, now.since(began));
    if (state != State.ENDED) {
      phase = mustStay ? Phase.LINGERING : Phase.RELEASING;
    }
  }

  void onReleased() {
    state = State.ENDED;
    phase = Phase.DROPPED;
  }

  /** Makes the release due again, because its batch was refused. */
  void onReleaseRefused() {
    phase = hasWorkEnded ? Phase.LINGERING : Phase.HELD_TOO_LONG;
  }

  /** The refusal of a release may be the first news that the work ran without the lock. */
  void onReleaseFailed(Problem problem, Moment now) {
    state = problem.endsGrant() ? State.ENDED : State.EXPIRED;
    phase = Phase.DROPPED;
    // An expiry after the validity has come after the work too.
    boolean cameAfterWork = problem.isExpiry() && validityLeftMs(now) <= 0;
    if (problem.endsGrant() && !cameAfterWork && loss == null) {
      loss = new Loss(problem.detail(), problem, null);
    }
  }

  void stopWork() {
    if (phase == Phase.HELD) {
      lose(Phase.STOPPING, new Loss("the client is closed", Problem.NONE, null));
    }
  }

  void abandon() {
    stopWork();
    if (needsTimer()) {
      phase = Phase.DROPPED;
    }
  }

  /** Whether an older attempt's outcome matters. A passing failure does not: its retry has left. */
  private boolean isStillNews(Operation.Outcome outcome, Moment asked) {
    return outcome instanceof Operation.Failed failed
        ? failed.problem().endsGrant() || failed.problem().isDraining()
        : outcome instanceof Operation.Renewed && canGainFrom(asked);
  }

  private void onRenewed(long newValidForMs, Moment asked, Moment now) {
    if (newValidForMs - now.since(asked) > validityLeftMs(now)) {
      sent = asked;
      validForMs = newValidForMs;
      if (state != State.DRAINING) {
        lastFailure = null;
      }
    }
    // An answer that adds little must not start a tight loop of renewals.
    long earliestMs = now.since(sent) + ttlMs / 10;
    nextAttemptAfterMs = Math.max(regularRenewalMs(), earliestMs);
    earlyMs = Math.min(ofTtl(EARLY_SHARE), nextAttemptAfterMs - earliestMs);
  }

  private void onFailed(Operation.Failed failed, Moment now, double jitter) {
    lastFailure = failed;
    Problem problem = failed.problem();
    if (problem.endsGrant()) {
      state = State.ENDED;
      lose(Phase.DROPPED, new Loss(failed.message(), problem, failed.cause()));
    } else if (problem.isDraining() && isRenewable()) {
      state = State.DRAINING;
    } else {
      long longestMs = Math.min(ofTtl(BACKOFF_SHARE), BACKOFF_MAX_MS);
      long backoffMs = Math.round(longestMs * (1 + jitter) / 2);
      // Longer advice would use up the validity.
      long advisedMs = Math.min(problem.retryAfterMs(), validityLeftMs(now) / 2);
      nextAttemptAfterMs = now.since(sent) + backoffMs + advisedMs;
    }
  }

  private void lose(Phase next, Loss why) {
    phase = next;
    if (loss == null && !hasWorkEnded) {
      loss = why;
    }
  }

  private boolean isRenewable() {
    return state == State.CONFIRMED || state == State.SENDING || state == State.BACKOFF;
  }

  private boolean isRenewedForWork() {
    return phase == Phase.HELD || phase == Phase.STOPPING;
  }

  private long regularRenewalMs() {
    return validForMs - ofTtl(RENEW_AT_SHARE);
  }

  private long ofTtl(double share) {
    return Math.round(ttlMs * share);
  }

  /**
   * No work relies on a lingering grant, so it needs no margin for clock drift. A renewal for the
   * margin's sake would do harm: if the process then ended, the grant would stay well beyond its
   * at-least time, and a ShedLock job would miss its next tick.
   */
  private long leftWithoutMarginMs(Moment now) {
    long withoutMarginMs = Math.min(validForMs + validForMs / 9, ttlMs);
    return Math.max(validForMs, withoutMarginMs) - now.since(sent);
  }

  private long holdLeftMs(Moment now) {
    return maxHoldMs - now.since(began);
  }

  private long untilReleaseMs(Moment now) {
    long atLeastLeftMs = atLeastMs - now.since(began);
    if (phase != Phase.HELD_TOO_LONG) {
      return atLeastLeftMs;
    }
    // The work can stop only once it is told, and a step of the wall clock gives it no time.
    return Math.max(atLeastLeftMs, heldTooLongSince.steady() + GRACE_MS - now.steady());
  }
}
