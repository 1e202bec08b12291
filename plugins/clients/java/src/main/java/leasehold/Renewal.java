package leasehold;

import java.util.Optional;

/** The state machine of one grant. It has no clock, thread or socket: time is an argument. */
final class Renewal {
  /** The validity ends this much early, so that the report of a loss is not late. */
  static final long LEAD_MS = 50;

  /** The time that work gets to stop after the longest hold, before its grant is released. */
  static final long GRACE_MS = 1_000;

  /** Several retries fit into an election, whatever the TTL. */
  private static final long BACKOFF_MAX_MS = 300;

  enum State {
    /** The work runs, and the grant is renewed. */
    HELD,
    /** The client is closing. The work was told to stop, and the grant is renewed until it has. */
    STOPPING,
    /** The longest hold is over. The grant is released soon, even if the work hangs. */
    OVERDUE,
    /** The work has ended, and the grant is kept until its at-least time. */
    LINGERING,
    /** The release is under way. */
    RELEASING,
    /** The grant is not renewed any more. The service may still have it. */
    ABANDONED,
    /** The grant is gone, or {@link Leftovers} repeats its release. */
    ENDED
  }

  /** Why the work can no longer rely on the lock. */
  record Loss(String reason, Problem problem, Throwable cause) {}

  private enum Traffic {
    IDLE,
    IN_FLIGHT,
    /** The service renews this grant no more. */
    REFUSED
  }

  private final long ttlMs;
  private final long maxHoldMs;
  private final Moment began;
  private long atLeastMs;
  private State state = State.HELD;
  private Traffic traffic = Traffic.IDLE;
  private boolean hasWorkEnded;
  private Operation.Failed lastFailure;
  private Loss loss;
  private Moment overdueSince;
  private Moment lastAttempt;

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
    return tookMs > grant.ttlMs() && leftMs < grant.ttlMs() * 3 / 5;
  }

  State state() {
    return state;
  }

  Optional<Loss> loss() {
    return Optional.ofNullable(loss);
  }

  boolean isFailing() {
    return lastFailure != null;
  }

  boolean isUncertain() {
    return state == State.HELD && isFailing();
  }

  /** Whether time or a batch can still change the state. */
  boolean isScheduled() {
    return switch (state) {
      case HELD, STOPPING, OVERDUE, LINGERING -> true;
      case RELEASING, ABANDONED, ENDED -> false;
    };
  }

  void keepAtLeast(long atLeastMs) {
    this.atLeastMs = atLeastMs;
  }

  /** Lets time pass. A loss is final, whatever the clocks and the answers say later. */
  void advance(Moment now) {
    if (isRenewedForWork() && holdLeftMs(now) <= 0) {
      overdueSince = now;
      lose(
          State.OVERDUE,
          new Loss("the lock reached its maximum hold time (maxHold)", Problem.NONE, null));
    }
    if (isRenewedForWork() && validityLeftMs(now) <= 0) {
      String why =
          lastFailure == null
              ? "no renewal was answered, or the process was paused"
              : lastFailure.message();
      Throwable cause = lastFailure == null ? null : lastFailure.cause();
      lose(
          State.ABANDONED,
          new Loss("no renewal was confirmed in time (" + why + ")", Problem.NONE, cause));
    }
  }

  /** How long the work may rely on the lock. */
  long remainingMs(Moment now) {
    advance(now);
    return state == State.HELD ? Math.min(validityLeftMs(now), holdLeftMs(now)) : 0;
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
    if (!isScheduled()) {
      return Millis.FOR_EVER;
    }
    long validityLeftMs = validityLeftMs(now);
    boolean isRenewable = traffic != Traffic.REFUSED && validityLeftMs > 0;
    long untilRenewalMs = isRenewable ? nextAttemptAfterMs - now.since(sent) : Millis.FOR_EVER;
    if (isRenewedForWork()) {
      return untilRenewalMs;
    }
    long untilReleaseMs = untilReleaseMs(now);
    long lastsMs = state == State.LINGERING ? leftWithoutMarginMs(now) : validityLeftMs;
    boolean lastsUntilRelease = lastsMs > untilReleaseMs;
    return lastsUntilRelease ? untilReleaseMs : Math.min(untilRenewalMs, untilReleaseMs);
  }

  /** A renewal may go a little early, so that many locks come to share few batches. */
  boolean canJoinBatch(Moment now) {
    long earlyMs = isRenewedForWork() && hasNothingPending() ? ttlMs / 10 : 0;
    return untilOperationMs(now) <= earlyMs;
  }

  /** Whether the answer to a renewal that was asked for then could still extend the validity. */
  boolean canGainFrom(Moment asked) {
    return isScheduled() && asked.steady() > sent.steady();
  }

  /**
   * An attempt ends or is late within a quarter of the TTL. If a full heap has swallowed that news,
   * the next one is due then.
   */
  Operation.Kind beginOperation(Moment now) {
    if (!isRenewedForWork() && untilReleaseMs(now) <= 0) {
      state = State.RELEASING;
      return Operation.Kind.RELEASE;
    }
    traffic = Traffic.IN_FLIGHT;
    lastAttempt = now;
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
    if (!isScheduled() || !counts) {
      return;
    }
    if (isNewest && traffic == Traffic.IN_FLIGHT) {
      traffic = Traffic.IDLE;
    }
    if (outcome instanceof Operation.Renewed renewed) {
      onRenewed(renewed.validForMs() - LEAD_MS, asked, now);
    } else if (outcome instanceof Operation.Failed failed) {
      onFailed(failed, now, jitter);
    }
  }

  /** If this leads to {@link State#RELEASING}, the caller must release the grant. */
  void endWork(Moment now) {
    advance(now);
    hasWorkEnded = true;
    boolean mustStay = atLeastMs > Math.max(0, now.since(began));
    if (state != State.ENDED) {
      state = mustStay ? State.LINGERING : State.RELEASING;
    }
  }

  void onReleased() {
    state = State.ENDED;
  }

  /** The refusal of a release may be the first news that the work ran without the lock. */
  void onReleaseFailed(Problem problem, Moment now) {
    state = problem.endsGrant() ? State.ENDED : State.ABANDONED;
    // An expiry after the validity has come after the work too.
    boolean cameAfterWork = problem.isExpiry() && validityLeftMs(now) <= 0;
    if (problem.endsGrant() && !cameAfterWork && loss == null) {
      loss = new Loss(problem.detail(), problem, null);
    }
  }

  void stopWork() {
    if (state == State.HELD) {
      lose(State.STOPPING, new Loss("the client is closed", Problem.NONE, null));
    }
  }

  void abandon() {
    stopWork();
    if (isScheduled()) {
      state = State.ABANDONED;
    }
  }

  /** The passing failure of an older attempt is none, because its retry has left. */
  private boolean isStillNews(Operation.Outcome outcome, Moment asked) {
    return outcome instanceof Operation.Failed failed
        ? failed.problem().endsGrant() || failed.problem().isDraining()
        : canGainFrom(asked);
  }

  private void onRenewed(long newValidForMs, Moment asked, Moment now) {
    if (newValidForMs - now.since(asked) > validityLeftMs(now)) {
      sent = asked;
      validForMs = newValidForMs;
      if (traffic != Traffic.REFUSED) {
        lastFailure = null;
      }
    }
    // An answer that adds little must not start a tight loop of renewals.
    nextAttemptAfterMs = Math.max(regularRenewalMs(), now.since(sent) + ttlMs / 10);
  }

  private void onFailed(Operation.Failed failed, Moment now, double jitter) {
    lastFailure = failed;
    Problem problem = failed.problem();
    if (problem.endsGrant()) {
      lose(State.ENDED, new Loss(failed.message(), problem, failed.cause()));
    } else if (problem.isDraining()) {
      traffic = Traffic.REFUSED;
    } else {
      long backoffMs = Math.round(Math.min(ttlMs / 20, BACKOFF_MAX_MS) * (1 + jitter) / 2);
      // Longer advice would use up the validity.
      long advisedMs = Math.min(problem.retryAfterMs(), validityLeftMs(now) / 2);
      nextAttemptAfterMs = now.since(sent) + backoffMs + advisedMs;
    }
  }

  private void lose(State next, Loss why) {
    state = next;
    if (loss == null && !hasWorkEnded) {
      loss = why;
    }
  }

  private boolean hasNothingPending() {
    return traffic == Traffic.IDLE && lastFailure == null;
  }

  private boolean isRenewedForWork() {
    return state == State.HELD || state == State.STOPPING;
  }

  /** Two thirds of the TTL are left for retries. */
  private long regularRenewalMs() {
    return validForMs - ttlMs * 2 / 3;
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
    if (state != State.OVERDUE) {
      return atLeastLeftMs;
    }
    // The work can stop only once it is told, and a step of the wall clock gives it no time.
    return Math.max(atLeastLeftMs, overdueSince.steady() + GRACE_MS - now.steady());
  }
}
