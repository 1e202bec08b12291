package leasehold.spring;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import leasehold.Client;
import leasehold.DeniedException;
import leasehold.Guard;
import leasehold.LockRequest;
import leasehold.LockRequest.Task;
import leasehold.NotAcquiredException;
import leasehold.RecentGrant;

/**
 * Locks that nobody works under, and that only show for some time that a job has run. A marker
 * stays for its time even if the process ends. It is shared, so that it can have a successor
 * without a gap.
 */
final class Markers {
  /** Runs a task later, on a thread that may block. */
  interface Scheduler {
    void schedule(Duration delay, Runnable task);
  }

  /** Covers what is left of {@code lockAtLeastFor} after the job. */
  static final String AT_LEAST = "#at-least";

  /** Tells an instance whose request was delayed for which tick the job ran last. */
  static final String JUST_RAN = "#just-ran";

  /** The service's default bound. */
  static final Duration TTL_MAX = Duration.ofHours(24);

  /** The client's default, which outlasts a failover. No job runs on a service that refuses it. */
  static final Duration TTL_USUAL = Duration.ofSeconds(10);

  /** A shorter TTL could end before a slow answer has arrived. */
  private static final Duration TTL_MIN = Duration.ofSeconds(2);

  /** Up to this time, the twenty-fifth that the client adds to the TTL is at most 3 s. */
  private static final Duration SINGLE_MAX = Duration.ofSeconds(75);

  /** A marker that stays less than this beyond its time is not worth two more calls. */
  private static final Duration EXCESS_MAX = Duration.ofMillis(500);

  /** Other instances read this key of the metadata, also those of other releases. */
  private static final String DATE_KEY = "tick";

  private static final System.Logger LOG = System.getLogger("leasehold");

  private final Client client;
  private final Scheduler scheduler;

  Markers(Client client) {
    this(client, Markers::onNewThread);
  }

  Markers(Client client, Scheduler scheduler) {
    this.client = client;
    this.scheduler = scheduler;
  }

  /** The thread is a daemon, so it never keeps the process from exiting. */
  static void onNewThread(Duration delay, Runnable task) {
    Thread thread = new Thread(null, task, "leasehold-marker", 0, false);
    thread.setDaemon(true);
    CompletableFuture.delayedExecutor(delay.toNanos(), NANOSECONDS, Runnable::run)
        .execute(thread::start);
  }

  boolean isSet(String marker) throws InterruptedException {
    return !client.lock(marker).runIfFree(Duration.ZERO, guard -> {});
  }

  /**
   * Dates the grant that the check leaves, unless a policy or a quota refuses metadata.
   *
   * <p>This starter never reads that date, but instances of 0.6.0 and 0.7.0 may run beside it. They
   * take a check without a date for a run that left no record, and then skip delayed ticks.
   */
  boolean isSet(String marker, Instant date) throws InterruptedException {
    LockRequest check = client.lock(marker).metadata(Map.of(DATE_KEY, date.toString()));
    try {
      return !check.runIfFree(Duration.ZERO, guard -> {});
    } catch (DeniedException | NotAcquiredException refusal) {
      return isSet(marker);
    }
  }

  /** The date with which the marker was last set, even if it has ended. Empty if it is unknown. */
  Optional<Instant> lastDate(String marker) throws InterruptedException {
    try {
      return client.recentGrants(marker).stream()
          .filter(RecentGrant::isShared)
          .max(Comparator.comparingLong(RecentGrant::token))
          .map(last -> last.metadata().get(DATE_KEY))
          .map(Instant::parse);
    } catch (RuntimeException error) {
      LOG.log(Level.DEBUG, "cannot read the date of \"" + marker + "\": " + error);
      return Optional.empty();
    }
  }

  /** Keeps the marker for this time, without the date if a policy or a quota refuses metadata. */
  void setDated(String marker, Duration time, Instant date) throws InterruptedException {
    try {
      take(marker, TTL_USUAL, time, Map.of(DATE_KEY, date.toString()), guard -> {});
    } catch (DeniedException | NotAcquiredException refusal) {
      take(marker, TTL_USUAL, time, Map.of(), guard -> {});
    }
  }

  /**
   * Keeps the marker for this time.
   *
   * <p>The client makes the TTL longer than the time for which it keeps a lock, and the TTL is what
   * counts once the process has ended. So a long marker gets its exact time as the TTL, is released
   * a little before that, and has a successor for the rest.
   */
  void set(String marker, Duration time) throws InterruptedException {
    long askedNanos = System.nanoTime();
    if (time.compareTo(SINGLE_MAX) <= 0) {
      setSingle(marker, time, guard -> replaceIfLate(guard, time, askedNanos));
      return;
    }
    Duration ttl = time.compareTo(TTL_MAX) > 0 ? TTL_MAX : time;
    // With a twentieth to spare, the client neither raises the TTL nor renews it.
    take(marker, ttl, ttl.minus(ttl.dividedBy(20)), Map.of(), guard -> {});
    scheduler.schedule(ttl.dividedBy(2), () -> setSuccessor(marker, time, askedNanos));
  }

  private void setSingle(String marker, Duration time, Task<InterruptedException> onGrant)
      throws InterruptedException {
    try {
      take(marker, TTL_MIN, time, Map.of(), onGrant);
    } catch (IllegalArgumentException belowTheBoundOfTheService) {
      take(marker, TTL_USUAL, time, Map.of(), onGrant);
    }
  }

  /** The client counts from the answer, so after a stall the marker could reach the next tick. */
  private void replaceIfLate(Guard late, Duration time, long askedNanos)
      throws InterruptedException {
    Duration excess = Duration.ofNanos(System.nanoTime() - askedNanos);
    if (excess.compareTo(EXCESS_MAX) < 0) {
      return;
    }
    Duration rest = time.minus(excess);
    try {
      if (rest.toMillis() > 0) {
        setSingle(late.resource(), rest, guard -> {});
      }
      late.close();
    } catch (RuntimeException error) {
      LOG.log(Level.DEBUG, "cannot shorten \"" + late.resource() + "\": " + error);
    }
  }

  private void setSuccessor(String marker, Duration time, long askedNanos) {
    Duration rest = time.minusNanos(System.nanoTime() - askedNanos);
    if (rest.toMillis() <= 0) {
      return;
    }
    try {
      set(marker, rest);
    } catch (InterruptedException | RuntimeException error) {
      LOG.log(Level.DEBUG, "retrying the successor of \"" + marker + "\": " + error);
      // These pauses leave many attempts in time, and few in all if the client is closed.
      Duration pause = rest.dividedBy(20).plusSeconds(1);
      scheduler.schedule(pause, () -> setSuccessor(marker, time, askedNanos));
    }
  }

  private void take(
      String marker,
      Duration ttl,
      Duration time,
      Map<String, String> metadata,
      Task<InterruptedException> onGrant)
      throws InterruptedException {
    LockRequest request = client.lock(marker).shared().ttl(ttl).metadata(metadata);
    if (!request.runIfFree(time, onGrant)) {
      throw new NotAcquiredException("the lock \"" + marker + "\" is held");
    }
  }
}
