package leasehold.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;

/**
 * The moment at which an instance began to ask for a job's lock. A scheduler fires by its own wall
 * clock, so all instances give a tick the same date, however far their clocks are apart.
 *
 * @param queuedMax how long it may have waited for its thread, behind calls that were delayed
 */
record Tick(Instant date, long nanos, Duration queuedMax) {
  /** The time in which delayed calls, and the jobs behind them, have kept a thread busy. */
  private record Backlog(long beganNanos, long lastDelayNanos, long endedNanos) {}

  /** Half of the shortest {@code lockAtLeastFor} that protects a tick. */
  private static final Duration DELAYED_FROM = Duration.ofMillis(500);

  /** Enough for a scheduler to log an error, and to take its next task. */
  private static final Duration HAND_OVER_MAX = Duration.ofMillis(250);

  /** Without a bound, a thread that never catches up would never run a job again. */
  private static final Duration QUEUED_MAX = Duration.ofMinutes(1);

  private static final ThreadLocal<Backlog> BACKLOG = new ThreadLocal<>();

  static Tick now() {
    long nanos = System.nanoTime();
    Backlog backlog = BACKLOG.get();
    boolean wasIdle = backlog == null || nanos - backlog.endedNanos() > HAND_OVER_MAX.toNanos();
    if (wasIdle) {
      BACKLOG.remove();
      return new Tick(Instant.now(), nanos, Duration.ZERO);
    }
    boolean isStallLongPast = nanos - backlog.lastDelayNanos() > QUEUED_MAX.toNanos();
    if (isStallLongPast) {
      BACKLOG.remove();
    }
    Duration queued = Duration.ofNanos(nanos - backlog.beganNanos());
    return new Tick(Instant.now(), nanos, Collections.min(List.of(queued, QUEUED_MAX)));
  }

  /** A delayed lock or unlock begins a backlog on its thread, and any other prolongs one. */
  static void onCallEnded(long calledNanos) {
    long nanos = System.nanoTime();
    Backlog backlog = BACKLOG.get();
    boolean wasDelayed = nanos - calledNanos >= DELAYED_FROM.toNanos();
    if (wasDelayed) {
      long beganNanos = backlog == null ? calledNanos : backlog.beganNanos();
      BACKLOG.set(new Backlog(beganNanos, nanos, nanos));
    } else if (backlog != null) {
      BACKLOG.set(new Backlog(backlog.beganNanos(), backlog.lastDelayNanos(), nanos));
    }
  }

  /** Another instance's scheduler may have fired a little later for the same tick. */
  boolean isSameOrLaterThan(Instant otherTick) {
    return otherTick.equals(date) || otherTick.isBefore(earliestDate().plus(DELAYED_FROM));
  }

  Instant earliestDate() {
    return date.minus(queuedMax);
  }

  Duration delay() {
    return Duration.ofNanos(System.nanoTime() - nanos);
  }

  Duration latenessMax() {
    return delay().plus(queuedMax);
  }

  boolean mayBeLate() {
    return isDelayed() || !queuedMax.isZero();
  }

  boolean isDelayed() {
    return delay().compareTo(DELAYED_FROM) >= 0;
  }
}
