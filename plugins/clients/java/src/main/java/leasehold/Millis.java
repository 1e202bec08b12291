package leasehold;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/** Helpers for spans of time, which the client keeps as milliseconds in a {@code long}. */
final class Millis {
  /** Stands for "no limit". It is a century, so that adding it to a time cannot overflow. */
  static final long FOR_EVER = Duration.ofDays(36_500).toMillis();

  private Millis() {}

  /**
   * Converts the value of the named option, and caps it at {@link #FOR_EVER}.
   *
   * @throws IllegalArgumentException if the value is below {@code least} milliseconds
   */
  static long of(String option, Duration time, long least) {
    Objects.requireNonNull(time, option);
    if (time.compareTo(Duration.ofMillis(FOR_EVER)) > 0) {
      return FOR_EVER;
    }
    if (time.toMillis() < least) {
      throw new IllegalArgumentException(
          option + ": " + time + " is below the minimum of " + least + " ms");
    }
    return time.toMillis();
  }

  /** A random time from 0 to {@code most} inclusive, for the jitter of a retry. */
  static long random(long most) {
    return ThreadLocalRandom.current().nextLong(most + 1);
  }
}
