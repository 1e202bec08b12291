package leasehold;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/**
 * One reading of the three clocks that measure how long a lock remains valid, in milliseconds.
 *
 * <p>No single clock is safe. The steady (monotonic) clock stands still while the machine is
 * suspended, and the wall clock can be set back. So the time between two readings is that of the
 * clock which has run furthest. A lock may then be given up too early, but a clock that stands
 * still cannot prolong it.
 *
 * @param steady the monotonic clock, {@link System#nanoTime}
 * @param boot the time since the machine started, suspends included, or 0 if it cannot be read
 * @param wall the time since 1970
 */
record Moment(long steady, long boot, long wall) {
  /** The boot clock on Linux. Unlike nanoTime, it keeps running during a suspend. */
  private static final Path UPTIME = Path.of("/proc/uptime");

  private static final boolean HAS_UPTIME = Files.isReadable(UPTIME);

  /** The file counts in steps of this size, and reading it costs more than sending a request. */
  private static final long UPTIME_STEP_MS = 10;

  /** The last moment at which the file was read. */
  private static volatile Moment last = new Moment(steadyMs() - UPTIME_STEP_MS, 0, 0);

  static Moment now() {
    Moment known = last;
    long steady = steadyMs();
    long wall = System.currentTimeMillis();
    if (known.isJustBefore(steady, wall)) {
      return new Moment(steady, known.boot == 0 ? 0 : known.boot + steady - known.steady, wall);
    }
    Moment fresh = new Moment(steady, HAS_UPTIME ? bootMs() : 0, wall);
    last = fresh;
    return fresh;
  }

  /**
   * Whether the boot clock can be counted on from this moment, without a new reading. A suspend
   * moves the wall clock too, so the two other clocks must have run alike, apart from rounding.
   */
  boolean isJustBefore(long steadyNow, long wallNow) {
    long passedMs = steadyNow - steady;
    return passedMs < UPTIME_STEP_MS && Math.abs(wallNow - wall - passedMs) <= 1;
  }

  static long steadyMs() {
    return Math.floorDiv(System.nanoTime(), 1_000_000);
  }

  /**
   * The time since an earlier reading, on the clock that has run furthest. A forward jump of the
   * wall clock counts too, because it may be the only sign that a virtual machine was paused.
   */
  long since(Moment earlier) {
    return Math.max(sinceWithoutWall(earlier), wall - earlier.wall);
  }

  long sinceWithoutWall(Moment earlier) {
    long booted = boot == 0 || earlier.boot == 0 ? 0 : boot - earlier.boot;
    return Math.max(booted, steady - earlier.steady);
  }

  private static long bootMs() {
    // Not Files.readString: its channel would fail if the calling thread has been interrupted.
    try (var file = new FileInputStream(UPTIME.toFile())) {
      String text = new String(file.readAllBytes(), US_ASCII);
      return Math.round(Double.parseDouble(text.substring(0, text.indexOf(' '))) * 1000);
    } catch (IOException | RuntimeException unreadable) {
      return 0;
    }
  }
}
