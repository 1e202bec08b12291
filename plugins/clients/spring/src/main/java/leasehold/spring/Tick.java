package leasehold.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;

/**
 * The moment at which an instance began to ask for a job's lock. A scheduler fires by its own wall
 * clock, so all instances give a tick the same date, however far their clocks are apart.
 *
 * @param queuedMax how long it may have waited for its thread, behind requests that were delayed
 */
record Tick(Instant date, long nanos, Duration queuedMax) {
  /** The time in which delayed requests and their jobs have kept a thread busy. */
  private record Backlog(long beganNanos, long endedNanos) {}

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
    BACKLOG.remove();
    boolean wasIdle = backlog == null || nanos - backlog.endedNanos() > HAND_OVER_MAX.toNanos();
    Duration queued = wasIdle ? Duration.ZERO : Duration.ofNanos(nanos - backlog.beganNanos());
    return new Tick(Instant.now(), nanos, Collections.min(List.of(queued, QUEUED_MAX)));
  }

  static void onJobEnded() {
    Backlog backlog = BACKLOG.get();
    if (backlog != null) {
      BACKLOG.set(new Backlog(backlog.beganNanos(), System.nanoTime()));
    }
  }

  void onRequestEnded() {
    if (isDelayed()) {
      BACKLOG.set(new Backlog(nanos - queuedMax.toNanos(), System.nanoTime()));
    }
  }

  Instant earliestDate() {
    return date.minus(queuedMax);
  }

  Duration delay() {
    return Duration.ofNanos(System.nanoTime() - nanos);
  }

  boolean isDelayed() {
    return delay().compareTo(DELAYED_FROM) >= 0;
  }
}
