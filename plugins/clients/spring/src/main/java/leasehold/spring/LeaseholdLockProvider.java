package leasehold.spring;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import leasehold.Client;
import leasehold.Guard;
import leasehold.LockLostException;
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
 * marker, covers what is left of {@code lockAtLeastFor} after the job. The marker is set and checked
 * under the job's lock.
 */
public final class LeaseholdLockProvider implements ExtensibleLockProvider {
  private static final System.Logger LOG = System.getLogger("leasehold");
  private static final String MARKER_SUFFIX = "#at-least";

  /** The client's default, which outlasts a failover. */
  private static final Duration TTL_MIN = Duration.ofSeconds(10);

  /** The service's default bound. Renewals cover a longer job. */
  private static final Duration TTL_MAX = Duration.ofHours(24);

  private final Client client;
  private final String prefix;

  /**
   * Puts the prefix, such as {@code "billing/"}, before each name. Applications with the same
   * prefix share their locks, like those with the same ShedLock table.
   */
  public LeaseholdLockProvider(Client client, String prefix) {
    this.client = Objects.requireNonNull(client, "client");
    this.prefix = Objects.requireNonNull(prefix, "prefix");
  }

  /**
   * Is empty only if the service says that the lock is held.
   *
   * @throws LockException after any other failure, which is its cause
   */
  @Override
  public Optional<SimpleLock> lock(LockConfiguration configuration) {
    String resource = prefix + configuration.getName();
    Duration atMost = configuration.getLockAtMostFor();
    try {
      return acquire(resource, ttlFor(atMost))
          .map(guard -> new Handle(configuration, guard, JobLock.begin(guard, atMost)));
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      throw new LockException("cannot lock \"" + resource + "\": interrupted", interrupt);
    } catch (RuntimeException error) {
      throw new LockException("cannot lock \"" + resource + "\": " + error.getMessage(), error);
    }
  }

  private static Duration ttlFor(Duration atMost) {
    if (atMost.compareTo(TTL_MIN) < 0) {
      return TTL_MIN;
    }
    return atMost.compareTo(TTL_MAX) > 0 ? TTL_MAX : atMost;
  }

  private Optional<Guard> acquire(String resource, Duration ttl) throws InterruptedException {
    if (resource.endsWith(MARKER_SUFFIX)) {
      throw new IllegalArgumentException(
          "the lock name \"" + resource + "\" must not end in the reserved " + MARKER_SUFFIX);
    }
    Optional<Guard> guard = client.lock(resource).ttl(ttl).tryAcquire();
    boolean mayRun = false;
    try {
      mayRun = guard.isPresent() && holdMarker(resource, Duration.ZERO);
      return mayRun ? guard : Optional.empty();
    } finally {
      if (!mayRun) {
        guard.ifPresent(LeaseholdLockProvider::release);
      }
    }
  }

  /** Returns whether the marker was free. It stays for this time even if the process ends. */
  private boolean holdMarker(String resource, Duration time) throws InterruptedException {
    return client.lock(resource + MARKER_SUFFIX).runIfFree(time, marker -> {});
  }

  private boolean tryHoldMarker(String resource, Duration time) {
    // A job that was interrupted needs its marker too.
    boolean wasInterrupted = Thread.interrupted();
    try {
      return holdMarker(resource, time);
    } catch (InterruptedException interrupt) {
      wasInterrupted = true;
      return false;
    } catch (RuntimeException error) {
      LOG.log(
          Level.WARNING,
          "cannot acquire the marker lock that enforces lockAtLeastFor, so the job's lock \""
              + resource
              + "\" stays held instead: "
              + error);
      return false;
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private static void release(Guard guard) {
    try {
      guard.close();
    } catch (LockLostException loss) {
      // ShedLock unlocks in a finally block, where an exception would hide the job's own.
      LOG.log(Level.WARNING, "a scheduled job has ended without its lock: " + loss.getMessage());
    }
  }

  /** ShedLock wants a new object for each extension. They share one grant. */
  private final class Handle extends AbstractSimpleLock {
    private final Guard guard;
    private final JobLock job;

    Handle(LockConfiguration configuration, Guard guard, JobLock job) {
      super(configuration);
      this.guard = guard;
      this.job = job;
    }

    @Override
    protected void doUnlock() {
      job.end();
      // ShedLock counts from before the request. An outage could use that time up, and another
      // instance that has waited for the service too would run the same tick.
      Duration rest = lockConfiguration.getLockAtLeastFor().minus(job.elapsed());
      if (rest.toMillis() <= 0 || tryHoldMarker(guard.resource(), rest)) {
        release(guard);
      } else {
        CompletableFuture.delayedExecutor(rest.toMillis(), TimeUnit.MILLISECONDS, Runnable::run)
            .execute(guard::closeAsync);
      }
    }

    @Override
    protected Optional<SimpleLock> doExtend(LockConfiguration next) {
      if (job.extend(next.getLockAtMostFor())) {
        return Optional.of(new Handle(next, guard, job));
      }
      // ShedLock refuses to unlock after a failed extension. The job may still be running, so the
      // grant is left to its deadline.
      job.abandon();
      return Optional.empty();
    }
  }
}
