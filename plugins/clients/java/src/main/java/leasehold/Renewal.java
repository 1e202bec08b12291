package leasehold;

import java.util.Optional;

/**
 * The state machine of one grant: how long it is valid, and when it must be renewed or released. It
 * reads no clock and sends nothing: the {@link Keeper} passes the time in, and asks what is due.
 * docs/client-design.md has the rules, which all clients share.
 *
 * <p>{@link State} says how the renewals are going, and {@link Phase} says why the client still
 * keeps the grant. The work, which is the application's code under the lock, may rely on the lock
 * only in the phase {@code HELD}. A grant can have a maximum hold time, after which it is lost.
 * That time counts from the arrival of the grant.
 *
 * <p>The validity is the time for which the service has promised the lock. It counts from when the
 * request was sent, on the clock that has run furthest. So it ends before the service can give the
 * lock to somebody else, however late the answer came. Whenever the guard asks for the state,
 * {@link #advance} runs first, so noticing a loss does not depend on a timer. No step leads back to
 * {@code HELD}, because the work may already have been told to stop.
 */
final class Renewal {
  /** The client ends a validity this much early, so that its report of a loss is not late. */
  static final long LEAD_MS = 50;

  /** After the maximum hold time, the work gets this long to stop before its grant is released. */
  static final long GRACE_MS = 1_000;

  /** A renewal is due when the validity that is left has fallen to this share of the TTL. */
  private static final double RENEW_AT_SHARE = 2.0 / 3;

  /** After a long wait, a new grant with less than this share of the TTL left is renewed first. */
  private static final double BEGIN_WITH_SHARE = 3.0 / 5;

  /** A renewal may be sent this share of the TTL early, if it can join another lock's request. */
  private static final double EARLY_SHARE = 1.0 / 10;

  /**
   * With less than this share of the TTL left, an unanswered renewal is retried in a request of its
   * own, in case requests for several locks do not get through.
   */
  private static final double ALONE_BELOW_SHARE = 1.0 / 2;

  /** The longest backoff after a failed renewal, as a share of the TTL. */
  private static final double BACKOFF_SHARE = 1.0 / 20;

  /** Caps the backoff for long TTLs, so that several retries fit into the election of a leader. */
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
    /** The maximum hold time is over. The grant is released soon, even if the work hangs. */
    HELD_TOO_LONG,
    /** The release is under way. */
    RELEASING,
    /** The keeper forgets the grant. If the grant has not ended, closing the guard releases it. */
    DROPPED
  }

  /** Why the work can no longer rely on the lock. */
  record Loss(String reason, Problem problem, Throwable cause) {}

  private final long ttlMs;
  private final long maxHoldMs;
  private final Moment began;
  private State state = State.CONFIRMED;
  private Phase phase = Phase.HELD;
  private boolean hasWorkEnded;
  private Operation.Failed lastFailure;
  private Loss loss;
  private Moment heldTooLongSince;

  /**
   * When the newest renewal was sent. It tells the late outcome of an older attempt from that of
   * the newest, and {@link #isStillNews} decides whether the late one counts.
   */
  private Moment lastAttempt;

  /** How long before it is due the next renewal may join another lock's request. */
  private long earlyMs;

  // `sent` is when the last confirmed request was sent. The two spans below it count from then.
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

  /**
   * Loses the lock if its maximum hold time or its validity has ended. A loss is final, whatever
   * the clocks and the answers say later.
   */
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
    // Blame the wall clock only if the other clocks leave clearly more time, because the clocks
    // differ by a few milliseconds even without a jump.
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

  /** The time until {@link #advance} changes the state, or {@link #beginForcedRelease} does. */
  long untilChangeMs(Moment now) {
    return isRenewedForWork()
        ? Math.min(validityLeftMs(now), holdLeftMs(now))
        : untilForcedReleaseMs(now);
  }

  /**
   * The time until a renewal is due. If the grant only waits for its forced release, it is renewed
   * only if it would otherwise expire before that.
   */
  long untilOperationMs(Moment now) {
    long validityLeftMs = validityLeftMs(now);
    boolean isNeeded =
        isRenewedForWork() || (needsTimer() && validityLeftMs <= untilForcedReleaseMs(now));
    boolean mayRenew = isRenewable() && validityLeftMs > 0;
    return isNeeded && mayRenew ? nextAttemptAfterMs - now.since(sent) : Millis.FOR_EVER;
  }

  /** How long before it is due the renewal may join a request that is sent for other locks. */
  long earlyMs() {
    return isRenewedForWork() && state == State.CONFIRMED ? earlyMs : 0;
  }

  /**
   * The time until retries are sent outside a batch, because a gateway may be failing every batch.
   * It is endless unless the last attempt got no answer from Leasehold.
   */
  long untilAloneMs(Moment now) {
    boolean isUnanswered = isFailing() && !lastFailure.isFromLeasehold();
    return isUnanswered ? validityLeftMs(now) - ofTtl(ALONE_BELOW_SHARE) : Millis.FOR_EVER;
  }

  /**
   * Whether the answer to a renewal that was sent at {@code asked} could still extend the validity.
   */
  boolean canGainFrom(Moment asked) {
    return needsTimer() && asked.steady() > sent.steady();
  }

  /** Notes that a renewal is being sent. */
  void beginOperation(Moment now) {
    state = State.SENDING;
    lastAttempt = now;
    // The attempt's outcome or timeout comes sooner, and replaces this time. This is the fallback
    // for an OutOfMemoryError that drops the callback, after which nothing would renew the lock.
    nextAttemptAfterMs = now.since(sent) + Math.max(1, ttlMs / 4);
  }

  /**
   * Applies the outcome of a renewal that was sent at {@code asked}. Attempts overlap, so outcomes
   * come in any order. The jitter, from 0 to 1, spreads the retries of different clients.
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
      // The request for several locks was refused, and a smaller request may pass at once.
      nextAttemptAfterMs = now.since(sent);
    }
    if (isRenewable() && (isNewest || state == State.BACKOFF)) {
      state = isFailing() ? State.BACKOFF : State.CONFIRMED;
    }
  }

  /**
   * Notes that the work has ended. If the phase is then {@code RELEASING}, the keeper must release.
   */
  void endWork(Moment now) {
    advance(now);
    hasWorkEnded = true;
    if (state != State.ENDED) {
      phase = Phase.RELEASING;
    }
  }

  /** Returns true, once, when the keeper must release the grant of work that hangs. */
  boolean beginForcedRelease(Moment now) {
    boolean isDue = untilForcedReleaseMs(now) <= 0;
    if (isDue) {
      phase = Phase.RELEASING;
    }
    return isDue;
  }

  void onReleased() {
    state = State.ENDED;
    phase = Phase.DROPPED;
  }

  /**
   * Applies a failed release. If the service says that the grant had already ended, this may be the
   * first sign that the work ran without the lock, so it is recorded as a loss.
   */
  void onReleaseFailed(Problem problem, Moment now) {
    state = problem.endsGrant() ? State.ENDED : State.EXPIRED;
    phase = Phase.DROPPED;
    // The work ended within the validity, or a loss is recorded already. So if the validity is over
    // by now, an expiry may have happened while the release was on its way, and is no loss.
    boolean cameAfterWork = problem.isExpiry() && validityLeftMs(now) <= 0;
    if (problem.endsGrant() && !cameAfterWork && loss == null) {
      loss = new Loss(problem.detail(), problem, null);
    }
  }

  /** Reports the lock as lost because the client is closing. Renewals go on until the work ends. */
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

  /**
   * Whether the outcome of an attempt still matters although a newer attempt has been sent. The end
   * of the grant does, and so does a longer validity. A temporary failure does not, because the
   * newer attempt is its retry.
   */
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
      // The service may ask for a pause. Obeying a longer one would leave no time for the retry.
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

  private long holdLeftMs(Moment now) {
    return maxHoldMs - now.since(began);
  }

  private long untilForcedReleaseMs(Moment now) {
    // The grace time counts from the report of the loss, because only then can the work stop. It
    // uses the steady clock, because a jump of the wall clock gives the work no time to run.
    return phase == Phase.HELD_TOO_LONG
        ? heldTooLongSince.steady() + GRACE_MS - now.steady()
        : Millis.FOR_EVER;
  }
}
