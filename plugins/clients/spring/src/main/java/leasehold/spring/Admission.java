package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import leasehold.UnavailableException;

/**
 * Decides, under a job's lock, whether the job may run for this tick.
 *
 * <p>An outage can delay a request until another instance has run the tick and its {@code
 * lockAtLeastFor} is over. So a run with a short {@code lockAtLeastFor} also sets a longer marker,
 * which only a delayed request looks at.
 */
final class Admission {
  /** Half of it covers a delay of twice the client's default time-out. */
  private static final Duration JUST_RAN_TIME = Duration.ofMinutes(1);

  /** A shorter time cannot tell the ticks of two machines apart, and its markers would pile up. */
  private static final Duration AT_LEAST_MIN = Duration.ofSeconds(1);

  private static final System.Logger LOG = System.getLogger("leasehold");

  private final Markers markers;
  private final String resource;
  private final Duration atLeast;
  private final long askedNanos;

  Admission(Markers markers, String resource, Duration atLeast, long askedNanos) {
    this.markers = markers;
    this.resource = resource;
    this.atLeast = atLeast;
    this.askedNanos = askedNanos;
  }

  /** Returns whether the job may run. If so, delayed instances learn that it has. */
  boolean admit() throws InterruptedException {
    if (markers.isSet(resource + Markers.AT_LEAST)) {
      return false;
    }
    if (atLeast.compareTo(AT_LEAST_MIN) < 0) {
      return true;
    }
    if (atLeast.compareTo(JUST_RAN_TIME) >= 0) {
      refuseIfTooLateFor(atLeast);
      return true;
    }
    if (isTooLateFor(atLeast) && markers.isSet(resource + Markers.JUST_RAN)) {
      return false;
    }
    refuseIfTooLateFor(JUST_RAN_TIME);
    setJustRan();
    return true;
  }

  /** One half of a marker's time is for the delay, and one for the difference of the clocks. */
  private boolean isTooLateFor(Duration markerTime) {
    return delay().compareTo(markerTime.dividedBy(2)) >= 0;
  }

  private void refuseIfTooLateFor(Duration markerTime) {
    if (isTooLateFor(markerTime)) {
      throw new UnavailableException(
          "the lock came after "
              + delay().toSeconds()
              + " s, too late to tell whether another instance has run this tick");
    }
  }

  private Duration delay() {
    return Duration.ofNanos(System.nanoTime() - askedNanos);
  }

  /** The other instances have skipped this tick, so a failure must not cost the run. */
  private void setJustRan() throws InterruptedException {
    String marker = resource + Markers.JUST_RAN;
    try {
      markers.set(marker, JUST_RAN_TIME);
    } catch (RuntimeException error) {
      LOG.log(
          Level.WARNING,
          "cannot acquire \"" + marker + "\", so a delayed instance may repeat this run: " + error);
    }
  }
}
