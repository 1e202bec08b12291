package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import leasehold.Client;
import leasehold.Guard;
import leasehold.spring.Jobs.Outcome;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * Keeps ShedLock's locks in Leasehold. A job finds its token in {@link JobLock#current}.
 *
 * <p>A job runs under a lock whose TTL is {@code lockAtMostFor}, so an outage cannot give it to
 * another instance earlier than ShedLock promises. A TTL cannot be shortened, so a second lock, the
 * marker, covers what is left of {@code lockAtLeastFor} after the job. The marker is set and
 * checked under the job's lock.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
  /** Twice the time within which a client repeats a release that has failed. */
  private static final Duration RELEASE_WAIT = Duration.ofSeconds(2);

  /** Each try takes several calls, to a service that has only just recovered. */
  private static final Duration RETRY_PAUSE = Duration.ofMillis(400);

  /** An application may make up a name for each run. Further names get no warning. */
  private static final int WARNED_JOBS_MAX = 200;

  private static final System.Logger LOG = System.getLogger("leasehold");

  private final Set<String> warnedJobs = ConcurrentHashMap.newKeySet();
  private final Client client;
  private final String prefix;
  private final Markers markers;
  private final Jobs jobs;

  /**
   * Puts the prefix, such as {@code "billing/"}, before each name. Applications with the same
   * prefix share their locks, like those with the same ShedLock table.
   */
  public LeaseholdLockProvider(Client client, String prefix) {
    this.client = Objects.requireNonNull(client, "client");
    this.prefix = Objects.requireNonNull(prefix, "prefix");
    markers = new Markers(client);
    jobs = Jobs.of(client);
    jobs.onNewProvider(prefix);
  }

  /**
   * Is empty only if the service says that the lock is held, or that the job has just run.
   *
   * @throws LockException after any other failure, which is its cause
   */
  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    String resource = prefix + configuration.getName();
    Tick tick = Tick.now();
    Outcome outcome = Outcome.FAILED;
    try {
      Optional<Run> run = begin(resource, configuration, tick);
      outcome = run.isPresent() ? Outcome.ACQUIRED : Outcome.SKIPPED;
      return run.map(begun -> new Handle(configuration, begun));
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      throw new LockException("cannot lock \"" + resource + "\": interrupted", interrupt);
    } catch (RuntimeException error) {
      throw new LockException("cannot lock \"" + resource + "\": " + error.getMessage(), error);
    } finally {
      jobs.reportAttempt(resource, outcome, tick.delay());
    }
  }

  private Optional<Run> begin(String resource, LockConfiguration configuration, Tick tick)
      throws InterruptedException {
    refuseReservedName(resource);
    warnOnceOfLongAtLeast(resource, configuration.getLockAtLeastFor());
    var admission = new Admission(markers, resource, configuration.getLockAtLeastFor(), tick);
    Optional<Run> run = tryBegin(resource, configuration, admission);
    // A stall also holds up the releases of the last run, and this request can overtake them.
    Duration delayMax = tick.delay().plus(RELEASE_WAIT);
    while (run.isEmpty() && tick.delay().compareTo(delayMax) < 0 && admission.isOverdue()) {
      Thread.sleep(RETRY_PAUSE.toMillis());
      run = tryBegin(resource, configuration, admission);
    }
    run.ifPresentOrElse(begun -> admission.logRun(), admission::logSkip);
    return run;
  }

  private Optional<Run> tryBegin(
      String resource, LockConfiguration configuration, Admission admission)
      throws InterruptedException {
    Duration ttl = ttlFor(configuration.getLockAtMostFor());
    Optional<Guard> guard = client.lock(resource).ttl(ttl).tryAcquire();
    Optional<Run> run = Optional.empty();
    try {
      if (guard.isPresent() && admission.admit()) {
        // The calls for the markers may have outlasted the job's lock.
        guard.get().check();
        run = Optional.of(Run.begin(jobs, markers, guard.get(), configuration));
      }
      return run;
    } finally {
      if (run.isEmpty()) {
        guard.ifPresent(Run::release);
      }
    }
  }

  private static void refuseReservedName(String resource) {
    for (String suffix : List.of(Markers.AT_LEAST, Markers.JUST_RAN)) {
      if (resource.endsWith(suffix)) {
        throw new IllegalArgumentException(
            "the lock name \"" + resource + "\" must not end in the reserved " + suffix);
      }
    }
  }

  /** A marker lasts for one TTL, and only a running process can set its successor. */
  private void warnOnceOfLongAtLeast(String resource, Duration atLeast) {
    boolean outlastsATtl = atLeast.compareTo(Markers.TTL_MAX) > 0;
    if (outlastsATtl && warnedJobs.size() < WARNED_JOBS_MAX && warnedJobs.add(resource)) {
      String message =
          "the lockAtLeastFor of \"%s\" is %s, above the limit of %s: if this process ends,"
              + " the job stays locked for at most that limit, and can then run again early";
      LOG.log(Level.WARNING, message.formatted(resource, atLeast, Markers.TTL_MAX));
    }
  }

  /** Renewals cover a job that outlasts the longest TTL. */
  private static Duration ttlFor(Duration atMost) {
    if (atMost.compareTo(Markers.TTL_USUAL) < 0) {
      return Markers.TTL_USUAL;
    }
    return atMost.compareTo(Markers.TTL_MAX) > 0 ? Markers.TTL_MAX : atMost;
  }

  /** ShedLock wants a new object for each extension. They share one run. */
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
      warnOnceOfLongAtLeast(run.resource(), next.getLockAtLeastFor());
      if (run.extend(next)) {
        return Optional.of(new Handle(next, run));
      }
      if (jobs.isClosing()) {
        // After an error ShedLock still unlocks, and the closing client is waiting for that.
        throw new LockException("cannot extend \"" + run.resource() + "\": the client is closed");
      }
      // ShedLock refuses to unlock after a failed extension. The job may still be running, so the
      // grant is left to its deadline.
      run.abandon();
      return Optional.empty();
    }
  }
}
