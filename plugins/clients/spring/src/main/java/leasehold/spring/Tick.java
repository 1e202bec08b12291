package leasehold.spring;

import java.time.Duration;
import java.time.Instant;

/**
 * One scheduled occasion to run a job, taken as the moment at which this instance began to ask for
 * the job's lock. A scheduler fires by its own wall clock, so all instances give a tick the same
 * date, however far their clocks are apart.
 *
 * <p>ShedLock does not say when a tick was due. So a tick that has waited for the scheduler's
 * thread has the date at which it got that thread.
 *
 * @param date the moment on the wall clock, by which instances compare their ticks
 * @param nanos the same moment by {@link System#nanoTime}, from which the delay is measured
 */
record Tick(Instant date, long nanos) {
  /**
   * From this delay on, another instance may have run the tick unnoticed, so the last run's date is
   * checked. It is half of the shortest {@code lockAtLeastFor} for which runs record that date.
   */
  private static final Duration DELAYED_FROM = Duration.ofMillis(500);

  static Tick now() {
    return new Tick(Instant.now(), System.nanoTime());
  }

  /** How long the request for the job's lock has taken so far. */
  Duration delay() {
    return Duration.ofNanos(System.nanoTime() - nanos);
  }

  boolean isDelayed() {
    return delay().compareTo(DELAYED_FROM) >= 0;
  }
}
