package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import leasehold.DeniedException;
import leasehold.UnavailableException;

/**
 * Decides whether a job may run for one tick.
 *
 * <p>An outage can delay a request until another instance has run the tick and its {@code
 * lockAtLeastFor} is over. So a run with a short {@code lockAtLeastFor} also sets a longer marker
 * with the date of its tick, which only a delayed request looks at.
 *
 * <p>The times of the job's own grants would not do. A skipped try leaves a grant too, and the
 * service's clock can step at a failover.
 */
final class Admission {
  /** The tick for which the job ran last. */
  private enum LastRun {
    EARLIER_TICK,
    THIS_TICK_OR_LATER,
    /** There is no record with a usable date, or it cannot be read. */
    UNKNOWN
  }

  /** All instances must agree on this time. Half of it is twice the default time-out. */
  private static final Duration JUST_RAN_TIME = Duration.ofMinutes(1);

  /** A shorter time cannot tell the ticks of two machines apart, and its markers would pile up. */
  private static final Duration AT_LEAST_MIN = Duration.ofSeconds(1);

  private static final System.Logger LOG = System.getLogger("leasehold");

  private final Markers markers;
  private final String resource;
  private final String justRan;
  private final Duration atLeast;
  private final Tick tick;
  private boolean isInDoubt;

  Admission(Markers markers, String resource, Duration atLeast, Tick tick) {
    this.markers = markers;
    this.resource = resource;
    this.atLeast = atLeast;
    this.tick = tick;
    justRan = resource + Markers.JUST_RAN;
  }

  /**
   * Returns whether the job may run. If so, delayed instances learn that it has. The caller holds
   * the job's lock.
   */
  boolean admit() throws InterruptedException {
    if (usesJustRan()) {
      return !markers.isSet(resource + Markers.AT_LEAST, tick.date()) && admitByLastRun();
    }
    if (markers.isSet(resource + Markers.AT_LEAST)) {
      return false;
    }
    if (atLeast.compareTo(JUST_RAN_TIME) >= 0) {
      refuseIfTooLateFor(atLeast);
    }
    return true;
  }

  /** Whether the request has met a stall, and no instance has run this tick so far. */
  boolean isOverdue() throws InterruptedException {
    return usesJustRan() && tick.isDelayed() && lastRun() == LastRun.EARLIER_TICK;
  }

  /** A skip without a delay is what all instances but one do at each tick, so it is not logged. */
  void logSkip() {
    if (isInDoubt) {
      log(Level.WARNING, "is skipped: cannot tell whether a recent run was for this tick");
    } else if (tick.isDelayed()) {
      log(Level.INFO, "is skipped: the job is locked, or has run too recently");
    }
  }

  /** A late run can keep the job locked at its next tick. */
  void logRun() {
    if (tick.isDelayed()) {
      log(Level.INFO, "runs: lockAtLeastFor counts from now");
    }
  }

  private void log(Level level, String outcome) {
    String message = "the tick of \"%s\" is %s ms late, and %s";
    LOG.log(level, message.formatted(resource, tick.delay().toMillis(), outcome));
  }

  private boolean usesJustRan() {
    return atLeast.compareTo(AT_LEAST_MIN) >= 0 && atLeast.compareTo(JUST_RAN_TIME) < 0;
  }

  private boolean admitByLastRun() throws InterruptedException {
    boolean mayHaveMissedARun = isTooLateFor(atLeast);
    LastRun lastRun = tick.isDelayed() ? lastRun() : LastRun.UNKNOWN;
    if (lastRun == LastRun.THIS_TICK_OR_LATER) {
      return false;
    }
    if (mayHaveMissedARun && lastRun == LastRun.EARLIER_TICK) {
      // A refusal ends the tick here: another instance may have met it too, and run unrecorded.
      markers.setDated(justRan, JUST_RAN_TIME, tick.date());
      return true;
    }
    if (mayHaveMissedARun) {
      isInDoubt = markers.isSet(justRan);
      if (isInDoubt) {
        return false;
      }
      refuseIfTooLateFor(JUST_RAN_TIME);
    }
    setJustRanIfAllowed();
    return true;
  }

  private LastRun lastRun() throws InterruptedException {
    return markers.lastDate(justRan).map(this::compare).orElse(LastRun.UNKNOWN);
  }

  private LastRun compare(Instant lastTick) {
    Instant now = tick.date().plus(tick.delay());
    boolean isFromAWrongClock = lastTick.isAfter(now.plus(JUST_RAN_TIME));
    if (isFromAWrongClock) {
      // The history outlives the marker, so this date would stop delayed ticks until it has come.
      return LastRun.UNKNOWN;
    }
    boolean coversThisTick = lastTick.plus(atLeast).isAfter(tick.date());
    return coversThisTick ? LastRun.THIS_TICK_OR_LATER : LastRun.EARLIER_TICK;
  }

  /** One half of a marker's time is for the delay, and one for the difference of the clocks. */
  private boolean isTooLateFor(Duration markerTime) {
    return tick.delay().compareTo(markerTime.dividedBy(2)) >= 0;
  }

  private void refuseIfTooLateFor(Duration markerTime) {
    if (isTooLateFor(markerTime)) {
      throw new UnavailableException(
          "the lock came after "
              + tick.delay().toSeconds()
              + " s, too late to tell whether another instance has run this tick");
    }
  }

  /**
   * A scope, a policy or a bound on the TTL must not stop the job for good. An outage or a shed
   * does cost the run, because it delays other instances, which would find no record of it.
   */
  private void setJustRanIfAllowed() throws InterruptedException {
    try {
      markers.setDated(justRan, JUST_RAN_TIME, tick.date());
    } catch (DeniedException | IllegalArgumentException refusal) {
      String message = "cannot acquire \"%s\", so a delayed instance may repeat this run: %s";
      LOG.log(Level.WARNING, message.formatted(justRan, refusal));
    }
  }
}
