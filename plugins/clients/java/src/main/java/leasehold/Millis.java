package leasehold;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/** Spans of time in milliseconds. */
final class Millis {
  /** A century stands for no limit, and sums of it do not overflow. */
  static final long FOR_EVER = Duration.ofDays(36_500).toMillis();

  private Millis() {}

  /** Checks and converts the value of an option. */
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

  static long random(long most) {
    return ThreadLocalRandom.current().nextLong(most + 1);
  }
}
