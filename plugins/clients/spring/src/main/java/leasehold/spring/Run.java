package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import leasehold.DeniedException;
import leasehold.Guard;
import leasehold.LockLostException;
import net.javacrumbs.shedlock.core.LockConfiguration;

/**
 * One run of a job, from its grant to its release. The job's lock is released only when a marker
 * covers the rest of {@code lockAtLeastFor}, or nothing is left of that.
 */
final class Run {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /** Adds little to an outage, since the client has retried within the call already. */
  private static final Duration PAUSE = Duration.ofSeconds(1);

  /** The service logs each denial, and only an operator can end them. */
  private static final Duration PAUSE_AFTER_DENIAL = Duration.ofMinutes(1);

  private final Jobs jobs;
  private final Markers markers;
  private final Guard guard;
  private final JobLock job;
  private final long startNanos = System.nanoTime();

  /** A monitor would pin the carrier of a virtual thread for as long as an outage lasts. */
  private final Lock markerMutex = new ReentrantLock();

  private volatile Duration atLeast;
  private volatile boolean hasEnded;
  private volatile boolean isMarkerSet;

  private Run(Jobs jobs, Markers markers, Guard guard, LockConfiguration configuration) {
    this.jobs = jobs;
    this.markers = markers;
    this.guard = guard;
    atLeast = configuration.getLockAtLeastFor();
    job = JobLock.begin(guard, configuration.getLockAtMostFor());
  }

  /** The job runs on the calling thread. */
  static Run begin(Jobs jobs, Markers markers, Guard guard, LockConfiguration configuration) {
    Run run = new Run(jobs, markers, guard, configuration);
    jobs.add(run);
    run.job.whenLost(run::onLost);
    if (jobs.isClosing()) {
      // The shutdown may have looked for running jobs before this one was added.
      run.settleOrWarn();
    }
    return run;
  }

  /** Never throws: ShedLock unlocks in a finally block, where that would hide the job's error. */
  static void release(Guard guard) {
    try {
      guard.close();
    } catch (LockLostException loss) {
      LOG.log(Level.WARNING, "a scheduled job has ended without its lock: " + loss.getMessage());
    }
  }

  String resource() {
    return guard.resource();
  }

  boolean hasEnded() {
    return hasEnded;
  }

  /** Begins both times again, unless the lock is lost. */
  boolean extend(LockConfiguration next) {
    if (!job.extend(next.getLockAtMostFor())) {
      return false;
    }
    atLeast = next.getLockAtLeastFor();
    isMarkerSet = false;
    return true;
  }

  /** Leaves the grant to its deadline. */
  void abandon() {
    job.abandon();
  }

  /** Makes one attempt to release the lock. Any further ones are made in the background. */
  void end() {
    job.end();
    hasEnded = true;
    jobs.reportEnd(resource(), Duration.ofNanos(System.nanoTime() - startNanos));
    // A job that was interrupted needs its marker too.
    boolean wasInterrupted = Thread.interrupted();
    try {
      settle();
    } catch (InterruptedException interrupt) {
      wasInterrupted = true;
      retryAfter(interrupt);
    } catch (RuntimeException error) {
      LOG.log(
          Level.WARNING,
          "cannot acquire the marker lock that enforces lockAtLeastFor, so the job's lock \""
              + resource()
              + "\" stays held for now: "
              + error);
      retryAfter(error);
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  /** Sets the marker now, since a client that is closing would refuse it at the job's end. */
  CompletableFuture<Void> prepareForShutdown() {
    return CompletableFuture.runAsync(
        this::settleOrWarn, task -> Markers.onNewThread(Duration.ZERO, task));
  }

  private void settleOrWarn() {
    try {
      settle();
    } catch (InterruptedException | RuntimeException error) {
      LOG.log(
          Level.WARNING,
          "cannot acquire the marker lock of \"" + resource() + "\" at the shutdown: " + error);
    }
  }

  /** Sets the marker, and releases the lock if the job has ended. It may be called again. */
  private void settle() throws InterruptedException {
    setMarkerOnce();
    if (hasEnded) {
      release(guard);
      jobs.remove(this);
    }
  }

  private void setMarkerOnce() throws InterruptedException {
    markerMutex.lock();
    try {
      Duration rest = rest();
      if (!isMarkerSet && rest.toMillis() > 0) {
        markers.set(resource() + Markers.AT_LEAST, rest);
        isMarkerSet = true;
      }
    } finally {
      markerMutex.unlock();
    }
  }

  private void retryAfter(Exception error) {
    Duration pause = error instanceof DeniedException ? PAUSE_AFTER_DENIAL : PAUSE;
    Markers.onNewThread(Collections.min(List.of(pause, rest())), this::retry);
  }

  private void retry() {
    try {
      settle();
    } catch (InterruptedException | RuntimeException error) {
      retryAfter(error);
    }
  }

  /**
   * ShedLock counts from before the request. An outage could use that time up, and another instance
   * that has waited for the service too would run the same tick.
   */
  private Duration rest() {
    return atLeast.minus(job.elapsed());
  }

  /** ShedLock may never unlock this run. */
  private void onLost() {
    jobs.remove(this);
    jobs.reportLoss(resource());
  }
}
