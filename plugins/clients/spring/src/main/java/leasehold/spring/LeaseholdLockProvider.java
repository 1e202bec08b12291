package leasehold.spring;

import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import leasehold.Client;
import leasehold.JobRun;
import leasehold.LockRequest;
import leasehold.spring.Jobs.Outcome;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * Keeps ShedLock's locks in Leasehold, so that a scheduled job runs on one instance at a time. A
 * job finds its fencing token in {@link JobLock#current}.
 *
 * <p>A job runs under a lock whose TTL is {@code lockAtMostFor} (but from 10 s to 24 h), so an
 * outage cannot give the lock to another instance earlier than ShedLock promises.
 *
 * <p>Each lock is a job in Leasehold's sense: the service remembers its runs, and refuses a run
 * within {@code lockAtLeastFor} of another. So the lock is released as soon as the job ends.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
  /** The client's default TTL, which outlasts a failover. */
  private static final Duration TTL_MIN = Duration.ofSeconds(10);

  /** The longest TTL that the service accepts by default. */
  private static final Duration TTL_MAX = Duration.ofHours(24);

  private final Client client;
  private final String prefix;
  private final OldMarkers oldMarkers;
  private final Jobs jobs;

  /**
   * Puts the prefix, such as {@code "billing/"}, before each name. Applications with the same
   * prefix share their locks, like those with the same ShedLock table.
   */
  public LeaseholdLockProvider(Client client, String prefix) {
    this.client = Objects.requireNonNull(client, "client");
    this.prefix = Objects.requireNonNull(prefix, "prefix");
    oldMarkers = new OldMarkers(client);
    jobs = Jobs.of(client);
    jobs.onNewProvider(prefix);
  }

  /**
   * Takes the job's lock. The result is empty, so that ShedLock skips the run, only if the service
   * says that the lock is held or that the job has just run.
   *
   * @throws LockException after any other failure, with that failure as its cause
   */
  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    String resource = prefix + configuration.getName();
    long startNanos = System.nanoTime();
    Outcome outcome = Outcome.FAILED;
    try {
      LockedCall.current().ifPresent(LockedCall::releaseEndedRun);
      Optional<Run> run = begin(resource, configuration, startNanos);
      LockedCall.current().ifPresent(call -> run.ifPresent(call::offer));
      outcome = run.isPresent() ? Outcome.ACQUIRED : Outcome.SKIPPED;
      return run.map(begun -> new Handle(configuration, begun));
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      throw new LockException("cannot lock \"" + resource + "\": interrupted", interrupt);
    } catch (RuntimeException error) {
      throw new LockException("cannot lock \"" + resource + "\": " + error.getMessage(), error);
    } finally {
      jobs.reportAttempt(resource, outcome, Duration.ofNanos(System.nanoTime() - startNanos));
    }
  }

  private Optional<Run> begin(String resource, LockConfiguration configuration, long startNanos)
      throws InterruptedException {
    OldMarkers.refuseReservedName(resource);
    Duration atLeast = configuration.getLockAtLeastFor();
    LockRequest request = client.lock(resource).ttl(ttlFor(configuration.getLockAtMostFor()));
    jobs.alerts().after(configuration.getName()).ifPresent(request::alertAfter);
    Optional<JobRun> grant = request.tryBeginRun(atLeast);
    Optional<Run> run = Optional.empty();
    try {
      if (grant.isPresent() && !oldMarkers.mayHaveRun(resource, atLeast, startNanos)) {
        // The probes can be slow, and the job's lock may have been lost meanwhile.
        grant.get().guard().check();
        run = Optional.of(new Run(jobs, grant.get(), configuration));
      }
      return run;
    } finally {
      if (run.isEmpty()) {
        grant.ifPresent(JobRun::withdraw);
      }
    }
  }

  /** {@code lockAtMostFor}, within the bounds for a TTL. Renewals keep the lock of a longer job. */
  private static Duration ttlFor(Duration atMost) {
    if (atMost.compareTo(TTL_MIN) < 0) {
      return TTL_MIN;
    }
    return atMost.compareTo(TTL_MAX) > 0 ? TTL_MAX : atMost;
  }

  /**
   * ShedLock's view of a run. ShedLock needs a new object after each extension, and all of them
   * share one run.
   */
  private final class Handle extends AbstractSimpleLock {
    private final Run run;

    Handle(LockConfiguration configuration, Run run) {
      super(configuration);
      this.run = run;
    }

    @Override
    protected void doUnlock() {
      run.end();
    }

    @Override
    protected Optional<SimpleLock> doExtend(LockConfiguration next) {
      if (run.extend(next)) {
        return Optional.of(new Handle(next, run));
      }
      if (jobs.isClosing()) {
        // Throw instead of returning empty, because only then does ShedLock still unlock the job.
        // The closing client is waiting for that release.
        throw new LockException("cannot extend \"" + run.resource() + "\": the client is closed");
      }
      // ShedLock refuses to unlock after a failed extension. The job may still be running, so the
      // lock is not released here, and ends with `lockAtMostFor` at the latest.
      run.abandon();
      return Optional.empty();
    }
  }
}
