package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import leasehold.JobRun;
import leasehold.LockLostException;
import net.javacrumbs.shedlock.core.LockConfiguration;

/**
 * One run of a ShedLock job, from the grant of the job's lock to its release.
 *
 * <p>The lock is released when ShedLock unlocks it. But if a {@link LockedCall} follows the run and
 * does not know the method's outcome yet, the release waits for that outcome.
 */
final class Run {
  private static final System.Logger LOG = System.getLogger("leasehold");

  private final Jobs jobs;
  private final JobRun grant;
  private final String name;
  private final JobLock job;
  private final long startNanos = System.nanoTime();
  private volatile boolean isFollowed;
  private volatile boolean hasEnded;

  /** Whether the method has succeeded, if that is known. After retries, the last call counts. */
  private volatile Optional<Boolean> outcome = Optional.empty();

  /** Begins a run for a job that is about to execute on the calling thread. */
  Run(Jobs jobs, JobRun grant, LockConfiguration configuration) {
    this.jobs = jobs;
    this.grant = grant;
    name = configuration.getName();
    job = JobLock.begin(this, grant, configuration.getLockAtMostFor());
    jobs.add(this);
    job.whenLost(this::onLost);
  }

  String resource() {
    return job.resource();
  }

  boolean hasEnded() {
    return hasEnded;
  }

  /** Starts {@code lockAtMostFor} and {@code lockAtLeastFor} again. Returns false after a loss. */
  boolean extend(LockConfiguration next) {
    if (!job.extend(next.getLockAtMostFor())) {
      return false;
    }
    grant.restartAtLeast(next.getLockAtLeastFor());
    return true;
  }

  /** Gives up a run that ShedLock may never unlock. Its lock ends with {@code lockAtMostFor}. */
  void abandon() {
    job.abandon();
  }

  /**
   * Makes the release wait for {@link #stopFollowing}. Returns false, and does nothing, if the run
   * has another ShedLock name or is followed already.
   */
  boolean follow(String wantedName) {
    if (isFollowed || !name.equals(wantedName)) {
      return false;
    }
    isFollowed = true;
    return true;
  }

  void stopFollowing(Optional<Boolean> hasSucceeded) {
    outcome = hasSucceeded;
    isFollowed = false;
    if (hasEnded) {
      release();
    }
  }

  /** Notes that ShedLock has unlocked the job. */
  void end() {
    job.end();
    hasEnded = true;
    jobs.reportEnd(resource(), Duration.ofNanos(System.nanoTime() - startNanos));
    if (!isFollowed) {
      release();
    }
  }

  /**
   * Only logs a lost lock, because the release happens in a finally block, where an exception would
   * hide the job's own error.
   */
  private void release() {
    if (outcome.orElse(false)) {
      grant.succeed();
    } else if (outcome.isPresent()) {
      grant.guard().fail();
    }
    try {
      grant.close();
    } catch (LockLostException loss) {
      LOG.log(Level.WARNING, "a scheduled job has ended without its lock: " + loss.getMessage());
    }
    jobs.remove(this);
  }

  /** Forgets the run when its lock is lost, because ShedLock may never unlock it. */
  private void onLost() {
    jobs.remove(this);
    jobs.reportLoss(resource());
  }
}
