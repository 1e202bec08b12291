package leasehold;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * The request for a lock. Each setter changes it, and returns it. Taking the lock does not change
 * it, so threads can share a finished request.
 */
public final class LockRequest {
  /** Work under a lock. */
  @FunctionalInterface
  public interface Task<E extends Exception> {
    /** Does the work. */
    void run(Guard guard) throws E;
  }

  /** The service's limit. */
  private static final int PERMITS_MAX = 1_024;

  /** A try that took less has met no outage, and is spared the read of the history. */
  private static final long LATE_AFTER_MS = 1_000;

  private final Session session;
  private final String resource;
  private Mode mode = Mode.EXCLUSIVE;
  private OptionalInt permits = OptionalInt.empty();
  private long ttlMs = 10_000;
  private long waitMs;
  private long maxHoldMs = Millis.FOR_EVER;
  private boolean shedsEarly;
  private Map<String, String> metadata = Map.of();
  private List<Guard> holding = List.of();

  LockRequest(Session session, String resource) {
    this.session = session;
    this.resource = Objects.requireNonNull(resource, "resource");
  }

  /** Others get the lock this long after this process has died. 10 s by default. */
  public LockRequest ttl(Duration ttl) {
    ttlMs = Millis.of("ttl", ttl, 1);
    return this;
  }

  /** How long to stand in line. Not at all by default. */
  public LockRequest waitUpTo(Duration wait) {
    waitMs = Millis.of("waitUpTo", wait, 0);
    return this;
  }

  /** Admits other readers. A shared token fences nothing. */
  public LockRequest shared() {
    mode = Mode.SHARED;
    return this;
  }

  /**
   * Makes the lock a semaphore that admits this many holders, from 1 to 1,024. Each has its own
   * {@link Guard#slot}. A permit's token fences nothing.
   */
  public LockRequest permits(int permits) {
    if (permits < 1 || permits > PERMITS_MAX) {
      throw new IllegalArgumentException(
          "permits: " + permits + " is outside the allowed range of 1 to " + PERMITS_MAX);
    }
    this.permits = OptionalInt.of(permits);
    return shared();
  }

  /** The lock is lost after this time, and freed a second later even if the work hangs. */
  public LockRequest maxHold(Duration maxHold) {
    maxHoldMs = Millis.of("maxHold", maxHold, 1);
    return this;
  }

  /** Refuses a wait at once that the service expects to be in vain. */
  public LockRequest shedEarly() {
    shedsEarly = true;
    return this;
  }

  /** Pairs that policies and the readers of the lock see. */
  public LockRequest metadata(Map<String, String> metadata) {
    this.metadata = Map.copyOf(metadata);
    return this;
  }

  /**
   * Names the locks that the caller keeps while it waits, so that a deadlock fails at once with the
   * code {@code would_deadlock}. A blocking call adds those of the enclosing {@link #run} and
   * {@link #runIfFree} by itself.
   */
  public LockRequest holding(Guard... guards) {
    if (guards.length > Acquisition.HOLDING_MAX) {
      throw new IllegalArgumentException(
          "holding: " + guards.length + " guards exceed the limit of " + Acquisition.HOLDING_MAX);
    }
    holding = List.of(guards);
    return this;
  }

  /**
   * Takes the lock for try-with-resources. An interrupt leaves neither a place in line nor a grant.
   *
   * @throws NotAcquiredException if it is still held at the end of the wait
   * @throws DeniedException if a policy or the credential refuses it
   * @throws UnavailableException if no server could serve, or the client is closed
   */
  public Guard acquire() throws InterruptedException {
    return acquire(blockingOptions());
  }

  /**
   * Like {@link #acquire()}, but no thread waits. If this future or a stage derived from it is
   * cancelled or times out during the wait, that leaves neither a place in line nor a grant. After
   * the grant, a stage that takes the guard runs even if it is cancelled. The stages run on a
   * thread of the client that has no part in renewals.
   */
  public CompletableFuture<Guard> acquireAsync() {
    return session.acquire(asyncOptions(), session.workers.completions());
  }

  /**
   * Like {@link #acquire()}, but empty if the lock is held or the wait would deadlock. Any other
   * refusal is thrown.
   */
  public Optional<Guard> tryAcquire() throws InterruptedException {
    return tryAcquire(blockingOptions());
  }

  /**
   * Takes the lock as {@link #acquire()} does, runs the task on this thread, and closes the guard.
   */
  public <E extends Exception> void run(Task<E> task) throws E, InterruptedException {
    Objects.requireNonNull(task, "task");
    session.taskLocks.run(acquire(), task);
  }

  /**
   * Runs the task unless the lock is held, and returns whether it did. Nobody gets the lock until
   * {@code atLeast} after its start, even if the task fails or this process dies: the TTL is raised
   * to that. A task that closes the guard itself frees the lock at once.
   *
   * <p>An exclusive try without a wait that took a second or more reads the lock's history. It
   * returns false if another run's {@code atLeast} reached into that time, and throws if the read
   * fails. Both free the lock at once.
   */
  public <E extends Exception> boolean runIfFree(Duration atLeast, Task<E> task)
      throws E, InterruptedException {
    Objects.requireNonNull(task, "task");
    long atLeastMs = Millis.of("atLeast", atLeast, 0);
    // This leaves time for the release.
    long marginMs = atLeastMs / 25;
    Acquisition.Options options =
        options(Math.max(ttlMs, atLeastMs + marginMs), holdingOnThisThread());
    long beganMs = Moment.steadyMs();
    Optional<Guard> guard = tryAcquireForAtLeast(options, atLeast);
    if (guard.isEmpty()) {
      return false;
    }
    long delayMs = Moment.steadyMs() - beganMs;
    boolean isScheduledJob = atLeastMs > 0 && waitMs == 0 && mode == Mode.EXCLUSIVE;
    boolean isLateJob = isScheduledJob && delayMs >= LATE_AFTER_MS;
    if (isLateJob && !keepIfGapIsAtLeast(atLeastMs + delayMs, guard.get(), options.caller())) {
      return false;
    }
    guard.get().keepAtLeast(atLeastMs);
    session.taskLocks.run(guard.get(), task);
    return true;
  }

  /** The service's refusal names only the TTL, which the caller has not given if it was raised. */
  private Optional<Guard> tryAcquireForAtLeast(Acquisition.Options options, Duration atLeast)
      throws InterruptedException {
    try {
      return tryAcquire(options);
    } catch (IllegalArgumentException refusal) {
      boolean isTtlRaised = options.terms().ttlMs() > ttlMs;
      if (isTtlRaised && String.valueOf(refusal.getMessage()).contains("ttl_ms")) {
        String message = "atLeast: %s needs a TTL of %s ms, which the service refuses: %s";
        throw new IllegalArgumentException(
            message.formatted(atLeast, options.terms().ttlMs(), refusal.getMessage()), refusal);
      }
      throw refusal;
    }
  }

  /**
   * An outage can hold up a try until another machine has run the job, and has kept the lock for
   * its time. The lock is free then, so only the history can tell.
   */
  private boolean keepIfGapIsAtLeast(long leastMs, Guard guard, Caller caller)
      throws InterruptedException {
    boolean isKept = false;
    try {
      isKept =
          Query.callBlocking(session, new Request.ReadGap(guard.hold.grant), caller) >= leastMs;
      return isKept;
    } finally {
      if (!isKept) {
        guard.closeUnused(caller);
      }
    }
  }

  private Optional<Guard> tryAcquire(Acquisition.Options options) throws InterruptedException {
    try {
      return Optional.of(acquire(options));
    } catch (NotAcquiredException refusal) {
      if (refusal.problem().endsTry()) {
        return Optional.empty();
      }
      throw refusal;
    }
  }

  private Guard acquire(Acquisition.Options options) throws InterruptedException {
    // No stage of the application hangs on this future, so the event loop may complete it.
    return Futures.callBlocking(
        () -> session.acquire(options, Runnable::run), waitMs + session.callMaxMs());
  }

  Acquisition.Options blockingOptions() {
    return options(ttlMs, holdingOnThisThread());
  }

  /** An enclosing task need not wait for a future, so its lock is not added. */
  Acquisition.Options asyncOptions() {
    return options(ttlMs, holding);
  }

  private List<Guard> holdingOnThisThread() {
    return Stream.concat(holding.stream(), session.taskLocks.enclosing().stream())
        .distinct()
        .toList();
  }

  private Acquisition.Options options(long ttlMs, List<Guard> held) {
    var terms = new Request.Terms(session.clientId, mode, ttlMs, metadata, permits);
    return new Acquisition.Options(
        resource, terms, waitMs, shedsEarly, maxHoldMs, held, session.caller());
  }
}
