package leasehold.spring;

import java.time.Duration;
import java.util.List;
import leasehold.Client;
import leasehold.DeniedException;

/**
 * Finds the runs of instances with the starter of 0.8.0, of which the service has no record. That
 * starter leaves markers: shared locks whose names are the job's lock and a suffix. It takes them
 * before it releases the job's lock. Nobody holds a marker once all instances are upgraded.
 */
final class OldMarkers {
  /** It is held for what is left of {@code lockAtLeastFor} after the job. */
  private static final String AT_LEAST = "#at-least";

  /** It is held for a minute from a run's start, if {@code lockAtLeastFor} is from 1 s to that. */
  private static final String JUST_RAN = "#just-ran";

  /**
   * A probe is no job, so under its domain's hold target it could be shed along with slow request
   * handlers. With a target of its own, it is judged apart from them.
   */
  private static final Duration PROBE_HOLD_TARGET = Duration.ofHours(1);

  private final Client client;

  OldMarkers(Client client) {
    this.client = client;
  }

  static void refuseReservedName(String resource) {
    for (String suffix : List.of(AT_LEAST, JUST_RAN)) {
      if (resource.endsWith(suffix)) {
        throw new IllegalArgumentException(
            "the lock name \"" + resource + "\" must not end in the reserved " + suffix);
      }
    }
  }

  /**
   * Whether such an instance may have run the tick that began at {@code startNanos}. The caller
   * must hold the job's lock, or a run could come between the probes and the grant.
   */
  boolean mayHaveRun(String resource, Duration atLeast, long startNanos)
      throws InterruptedException {
    if (isHeld(resource + AT_LEAST)) {
      return true;
    }
    // The first marker may have ended during the delay. The other half of its time allows for the
    // skew between the instances' clocks.
    Duration delay = Duration.ofNanos(System.nanoTime() - startNanos);
    boolean isLate = atLeast.isPositive() && delay.compareTo(atLeast.dividedBy(2)) >= 0;
    try {
      return isLate && isHeld(resource + JUST_RAN);
    } catch (DeniedException _) {
      // The older starter then runs without this marker too.
      return false;
    }
  }

  /** The probe is a plain try, which leaves no job behind. */
  private boolean isHeld(String marker) throws InterruptedException {
    return !client.lock(marker).holdTarget(PROBE_HOLD_TARGET).runIfFree(Duration.ZERO, _ -> {});
  }
}
