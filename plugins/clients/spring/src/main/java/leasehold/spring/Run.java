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
 * One run of a ShedLock job, from the grant of the job's lock to its release.
 *
 * <p>If the job ends before its {@code lockAtLeastFor} is over, the run first sets a marker for the
 * remaining time: a second lock, which makes other instances skip the job (see {@link Markers}).
 * The job's lock is released only once the marker is set, or no time remains. Otherwise another
 * instance could run the job again too early. If the marker cannot be set, the run keeps the job's
 * lock, and retries in the background.
 */
final class Run {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /**
   * The pause before the next try to set the marker. The client has already retried in the call.
   */
  private static final Duration PAUSE = Duration.ofSeconds(1);

  /** The pause after a denial. The service logs each denial, and only an operator can end them. */
  private static final Duration PAUSE_AFTER_DENIAL = Duration.ofMinutes(1);

  private final Jobs jobs;
  private final Markers markers;
  private final Guard guard;
  private final JobLock job;
  private final long startNanos = System.nanoTime();

  /** Keeps the job's thread and the shutdown from both setting the marker. */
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

  /** Begins a run for a job that is about to execute on the calling thread. */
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

  /**
   * Closes the guard, and only logs a lost lock. ShedLock unlocks in a finally block, where an
   * exception would hide the job's own error.
   */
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

  /** Starts {@code lockAtMostFor} and {@code lockAtLeastFor} again. Returns false after a loss. */
  boolean extend(LockConfiguration next) {
    if (!job.extend(next.getLockAtMostFor())) {
      return false;
    }
    atLeast = next.getLockAtLeastFor();
    isMarkerSet = false;
    return true;
  }

  /** Gives up a run that ShedLock will never unlock. Its lock ends with {@code lockAtMostFor}. */
  void abandon() {
    job.abandon();
  }

  /**
   * Notes the job's end, and tries once to set the marker and release the lock. After a failure,
   * further tries are made in the background.
   */
  void end() {
    job.end();
    hasEnded = true;
    jobs.reportEnd(resource(), Duration.ofNanos(System.nanoTime() - startNanos));
    // A job that was interrupted needs its marker too. The thread's interrupt flag would abort the
    // marker's acquire, so it is cleared here and restored below.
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

  /** Sets the marker now, on another thread, because a closed client would refuse to acquire it. */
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
   * What is left of {@code lockAtLeastFor}, counted from the grant or the last extension. ShedLock
   * itself counts from before the request. An outage could use that time up, so that no marker is
   * set, and another instance that also waited for the service would run the job a second time.
   */
  private Duration rest() {
    return atLeast.minus(job.elapsed());
  }

  /** Forgets the run when its lock is lost, because ShedLock may never unlock it. */
  private void onLost() {
    jobs.remove(this);
    jobs.reportLoss(resource());
  }
}
