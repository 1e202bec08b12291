package leasehold;

import static java.time.Duration.ofMillis;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.stream.Stream;

/**
 * Measures which TTL outlives full collections: {@code GcPauses MILLIONS_OF_OBJECTS}. It needs a
 * node at LEASEHOLD_SERVER.
 */
final class GcPauses {
  private static final int ROUNDS = 6;
  private static final int PHASES = 10;
  private static final double[] TTL_FACTORS = {0.8, 1.0, 1.2, 1.4, 1.7, 2.2, 3.0};

  /** The lower bounds of the rows: the TTL divided by the pause that really came. */
  private static final NavigableSet<Double> ROWS =
      new TreeSet<>(List.of(0.0, 1.0, 1.25, 1.5, 1.75, 2.0));

  private record Trial(Client client, Guard guard, long ttlMs) {}

  /** Live objects in random order, which are slow to mark. */
  private static final List<Object> HEAP = new ArrayList<>();

  private GcPauses() {}

  public static void main(String[] arguments) throws InterruptedException {
    Stream.generate(() -> new Object[1])
        .limit(Long.parseLong(arguments[0]) * 1_000_000)
        .forEach(HEAP::add);
    collect();
    Collections.shuffle(HEAP);
    long pauseMs = collect();
    Map<Double, List<Boolean>> kept = new TreeMap<>();
    for (int round = 0; round < ROUNDS; round++) {
      List<Trial> trials = takeLocks(pauseMs);
      pauseMs = collect();
      System.out.println("a pause of " + pauseMs + " ms");
      // A lock that is valid after the pause must also get its next renewal in time.
      Thread.sleep(pauseMs);
      for (Trial trial : trials) {
        Double row = ROWS.floor((double) trial.ttlMs() / pauseMs);
        kept.computeIfAbsent(row, key -> new ArrayList<>())
            .add(trial.guard().state() != Guard.State.LOST);
        trial.client().close(Duration.ZERO);
      }
    }
    kept.forEach(
        (row, all) ->
            System.out.printf(
                "TTL from %.2f pauses: %d of %d kept%n",
                row, Collections.frequency(all, true), all.size()));
  }

  /** Each has its own client and start, so the pause meets every phase of the renewal period. */
  private static List<Trial> takeLocks(long pauseMs) throws InterruptedException {
    List<Trial> trials = new ArrayList<>();
    for (int phase = 0; phase < PHASES; phase++) {
      for (double factor : TTL_FACTORS) {
        // The service's shortest TTL is a second.
        long ttlMs = Math.max(1_000, Math.round(factor * pauseMs));
        Client client = Client.create();
        trials.add(
            new Trial(
                client,
                client.lock("gc/" + UUID.randomUUID()).ttl(ofMillis(ttlMs)).acquire(),
                ttlMs));
      }
      Thread.sleep(pauseMs / PHASES);
    }
    return trials;
  }

  private static long collect() {
    long beganMs = Moment.steadyMs();
    System.gc();
    return Moment.steadyMs() - beganMs;
  }
}
