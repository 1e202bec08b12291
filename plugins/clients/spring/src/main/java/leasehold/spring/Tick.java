package leasehold.spring;

import java.time.Duration;
import java.time.Instant;

/**
 * The moment at which an instance began to ask for a job's lock. A scheduler fires by its own wall
 * clock, so all instances give a tick the same date, however far their clocks are apart.
 *
 * <p>ShedLock does not say when a tick was due. So a tick that has waited for the scheduler's
 * thread has the date at which it got that thread.
 */
record Tick(Instant date, long nanos) {
  /** Half of the shortest {@code lockAtLeastFor} that protects a tick. */
  private static final Duration DELAYED_FROM = Duration.ofMillis(500);

  static Tick now() {
    return new Tick(Instant.now(), System.nanoTime());
  }

  Duration delay() {
    return Duration.ofNanos(System.nanoTime() - nanos);
  }

  boolean isDelayed() {
    return delay().compareTo(DELAYED_FROM) >= 0;
  }
}
