package leasehold;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** A reading of the clocks that validity is counted on, in milliseconds. */
record Moment(long steady, long boot, long wall) {
  /** It runs through a suspend, which nanoTime does not. */
  private static final Path UPTIME = Path.of("/proc/uptime");

  private static final boolean HAS_UPTIME = Files.isReadable(UPTIME);

  /** The file has steps of 10 ms and is slow to read, so a reading serves for a moment. */
  private static volatile Moment last = new Moment(Long.MIN_VALUE, 0, 0);

  static Moment now() {
    Moment known = last;
    long steady = steadyMs();
    long wall = System.currentTimeMillis();
    if (known.steady == steady && known.wall == wall) {
      return known;
    }
    Moment fresh = new Moment(steady, HAS_UPTIME ? bootMs() : 0, wall);
    last = fresh;
    return fresh;
  }

  static long steadyMs() {
    return Math.floorDiv(System.nanoTime(), 1_000_000);
  }

  /** A step of the wall clock may be the only trace of a paused machine, so it counts. */
  long since(Moment earlier) {
    return Math.max(sinceWithoutWall(earlier), wall - earlier.wall);
  }

  long sinceWithoutWall(Moment earlier) {
    long booted = boot == 0 || earlier.boot == 0 ? 0 : boot - earlier.boot;
    return Math.max(booted, steady - earlier.steady);
  }

  private static long bootMs() {
    // A channel would fail on an interrupted thread.
    try (var file = new FileInputStream(UPTIME.toFile())) {
      String text = new String(file.readAllBytes(), US_ASCII);
      return Math.round(Double.parseDouble(text.substring(0, text.indexOf(' '))) * 1000);
    } catch (IOException | RuntimeException unreadable) {
      return 0;
    }
  }
}
