package leasehold;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * The request for several locks, all or none. The client takes them one after another, sorted by
 * name. The clients of all languages use the same order, so such requests do not deadlock with each
 * other. Each setter changes this request, and returns it.
 */
public final class MultiLockRequest {
  /** Work under several locks. */
  @FunctionalInterface
  public interface Task<E extends Exception> {
    /** Does the work while the locks are held. The client releases them afterwards. */
    void run(MultiGuard guards) throws E;
  }

  /** The limit is low, because the locks already taken block others while the next is awaited. */
  private static final int RESOURCES_MAX = 16;

  private final Session session;
  private final List<String> resources;

  /** Validates and stores the options that all locks share. This request itself is never sent. */
  private final LockRequest each;

  MultiLockRequest(Session session, Collection<String> names) {
    Objects.requireNonNull(names, "resources");
    this.session = session;
    resources = names.stream().map(Names::checked).distinct().sorted(Names.ORDER).toList();
    if (resources.isEmpty() || resources.size() > RESOURCES_MAX) {
      throw new IllegalArgumentException(
          "a request for several locks must name 1 to "
              + RESOURCES_MAX
              + " different resources, not "
              + resources.size());
    }
    each = new LockRequest(session, resources.get(0));
  }

  /** Sets {@link LockRequest#ttl} for each lock. */
  public MultiLockRequest ttl(Duration ttl) {
    each.ttl(ttl);
    return this;
  }

  /**
   * Sets how long to wait for all locks together. When that time is over, each remaining lock is
   * still tried once, without a wait.
   */
  public MultiLockRequest waitUpTo(Duration wait) {
    each.waitUpTo(wait);
    return this;
  }

  /** Sets {@link LockRequest#shared} for each lock. */
  public MultiLockRequest shared() {
    each.shared();
    return this;
  }

  /** Sets {@link LockRequest#maxHold} for each lock. */
  public MultiLockRequest maxHold(Duration maxHold) {
    each.maxHold(maxHold);
    return this;
  }

  /** Sets {@link LockRequest#holdTarget} for each lock. */
  public MultiLockRequest holdTarget(Duration holdTarget) {
    each.holdTarget(holdTarget);
    return this;
  }

  /** Sets {@link LockRequest#shedEarly} for each lock. */
  public MultiLockRequest shedEarly() {
    each.shedEarly();
    return this;
  }

  /** Sets {@link LockRequest#metadata} for each lock. */
  public MultiLockRequest metadata(Map<String, String> metadata) {
    each.metadata(metadata);
    return this;
  }

  /** Sets {@link LockRequest#holding} for each lock. */
  public MultiLockRequest holding(Guard... guards) {
    each.holding(guards);
    return this;
  }

  /**
   * Takes each lock as {@link LockRequest#acquire()} does. After a failure or an interrupt, the
   * locks that were already taken are released.
   *
   * @throws LockLostException if a lock is lost before the last one is granted
   */
  public MultiGuard acquire() throws InterruptedException {
    Acquisition.Options options = each.blockingOptions();
    var call = new MultiAcquisition(session, resources, options, Runnable::run);
    long limitMs = options.waitMs() + resources.size() * session.callMaxMs();
    return Futures.callBlocking(() -> session.submit(call), limitMs);
  }

  /** Like {@link #acquire()}, with a future like that of {@link LockRequest#acquireAsync}. */
  public CompletableFuture<MultiGuard> acquireAsync() {
    Executor delivery = session.workers.completions();
    return session.submit(new MultiAcquisition(session, resources, each.asyncOptions(), delivery));
  }

  /**
   * Like {@link #acquire()}, but empty if a lock is held or the wait would deadlock. Any other
   * refusal is thrown.
   */
  public Optional<MultiGuard> tryAcquire() throws InterruptedException {
    try {
      return Optional.of(acquire());
    } catch (NotAcquiredException refusal) {
      if (refusal.problem().endsTry()) {
        return Optional.empty();
      }
      throw refusal;
    }
  }

  /** Takes the locks as {@link #acquire()} does, runs the task on this thread, and frees them. */
  public <E extends Exception> void run(Task<E> task) throws E, InterruptedException {
    Objects.requireNonNull(task, "task");
    try (MultiGuard held = acquire()) {
      session.taskLocks.run(held.guards(), () -> task.run(held));
    }
  }
}
