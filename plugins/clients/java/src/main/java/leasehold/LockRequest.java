package leasehold;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * The request for a lock, from {@link Client#lock}. Set its options, and then take the lock with a
 * method such as {@link #acquire()} or {@link #run}.
 *
 * <p>Each setter changes this request, and returns it. Taking the lock does not change the request,
 * so threads can share a request once it is configured.
 */
public final class LockRequest {
  /** Work under a lock. */
  @FunctionalInterface
  public interface Task<E extends Exception> {
    /** Does the work while the guard's lock is held. The client closes the guard afterwards. */
    void run(Guard guard) throws E;
  }

  /** The largest number of permits that the service accepts for a semaphore. */
  private static final int PERMITS_MAX = 1_024;

  private final Session session;
  private final String resource;
  private Mode mode = Mode.EXCLUSIVE;
  private OptionalInt permits = OptionalInt.empty();
  private long ttlMs = 10_000;
  private long waitMs;
  private long maxHoldMs = Millis.FOR_EVER;
  private OptionalLong holdTargetMs = OptionalLong.empty();
  private boolean shedsEarly;
  private Map<String, String> metadata = Map.of();
  private List<Guard> holding = List.of();
  private Optional<String> period = Optional.empty();
  private boolean untilSuccess;
  private OptionalLong alertAfterMs = OptionalLong.empty();

  LockRequest(Session session, String resource) {
    this.session = session;
    this.resource = Objects.requireNonNull(resource, "resource");
  }

  /**
   * Sets the time to live: how long the service keeps the lock after its last renewal. If this
   * process dies, others must wait this long for the lock. It is 10 s by default.
   */
  public LockRequest ttl(Duration ttl) {
    ttlMs = Millis.of("ttl", ttl, 1);
    return this;
  }

  /** Sets how long to wait in the lock's queue if it is held. By default the call does not wait. */
  public LockRequest waitUpTo(Duration wait) {
    waitMs = Millis.of("waitUpTo", wait, 0);
    return this;
  }

  /**
   * Lets other shared holders have the lock too. A shared lock's token cannot protect writes to
   * storage, because several holders have valid tokens at once.
   */
  public LockRequest shared() {
    mode = Mode.SHARED;
    return this;
  }

  /**
   * Makes the lock a semaphore that admits this many holders, from 1 to 1,024. Each holder has its
   * own {@link Guard#slot}. As with {@link #shared}, the token cannot protect writes to storage.
   */
  public LockRequest permits(int permits) {
    if (permits < 1 || permits > PERMITS_MAX) {
      throw new IllegalArgumentException(
          "permits: " + permits + " is outside the allowed range of 1 to " + PERMITS_MAX);
    }
    this.permits = OptionalInt.of(permits);
    return shared();
  }

  /**
   * Limits the hold: after this time the guard reports the lock as lost, and a second later the
   * lock is released, even if the work hangs.
   */
  public LockRequest maxHold(Duration maxHold) {
    maxHoldMs = Millis.of("maxHold", maxHold, 1);
    return this;
  }

  /**
   * Sets the longest hold that is still of use, from 50 ms to 1 h. Take half of your shortest time
   * limit. While most holders with this target take longer, the service sheds the surplus requests.
   * It never ends a hold. By default, the domain's target applies. No target applies to a job.
   */
  public LockRequest holdTarget(Duration holdTarget) {
    holdTargetMs = OptionalLong.of(Millis.of("holdTarget", holdTarget, 1));
    return this;
  }

  /**
   * Asks the service to refuse the request at once if it expects the wait to time out. A refusal
   * because of load is then thrown too. Without this option, the client retries it during the wait.
   */
  public LockRequest shedEarly() {
    shedsEarly = true;
    return this;
  }

  /**
   * Attaches key-value pairs to the grant. Policies and anybody who reads the lock can see them.
   */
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
   * Names the period that {@link #runIfFree} runs for, such as {@code "2027-01-08"}, in 1 to 64
   * bytes. Each period runs only once.
   */
  public LockRequest period(String period) {
    this.period = Optional.of(Objects.requireNonNull(period, "period"));
    return this;
  }

  /**
   * Lets {@link #runIfFree} repeat a run that has failed or lost its lock. Use it only for a task
   * that is safe to repeat.
   */
  public LockRequest untilSuccess() {
    untilSuccess = true;
    return this;
  }

  /**
   * Makes the service report the job of {@link #runIfFree} as overdue if no run that began within
   * this time has succeeded.
   */
  public LockRequest alertAfter(Duration alertAfter) {
    alertAfterMs = OptionalLong.of(Millis.of("alertAfter", alertAfter, 1));
    return this;
  }

  /**
   * Takes the lock, and returns its guard for use in try-with-resources. If the thread is
   * interrupted during the wait, the request leaves the queue and keeps no lock.
   *
   * @throws NotAcquiredException if the lock is still held at the end of the wait
   * @throws DeniedException if a policy denies the request, or the credential does not allow it
   * @throws UnavailableException if no server could serve the call, or the client is closed
   */
  public Guard acquire() throws InterruptedException {
    return acquire(new Acquisition(session, blockingOptions(), Runnable::run));
  }

  /**
   * Like {@link #acquire()}, but returns a future instead of blocking. If this future or a stage
   * derived from it is cancelled or times out during the wait, the request leaves the queue and
   * keeps no lock. After the grant, a stage that takes the guard runs even if it is cancelled, so
   * that it can close the guard. The stages run on a thread of the client that has no part in
   * renewals.
   */
  public CompletableFuture<Guard> acquireAsync() {
    return session.acquire(asyncOptions(), session.workers.completions());
  }

  /**
   * Like {@link #acquire()}, but empty if the lock is held or the wait would deadlock. Any other
   * refusal is thrown.
   */
  public Optional<Guard> tryAcquire() throws InterruptedException {
    return tryAcquire(new Acquisition(session, blockingOptions(), Runnable::run));
  }

  /**
   * Takes the lock as {@link #acquire()} does, runs the task on this thread, and closes the guard.
   * If the task throws or returns with its thread interrupted, and has not lost the lock, the
   * release reports a failure.
   */
  public <E extends Exception> void run(Task<E> task) throws E, InterruptedException {
    Objects.requireNonNull(task, "task");
    runAndClose(acquire(), task);
  }

  /**
   * Runs a scheduled job on only one of several machines, and returns whether it ran here. The task
   * is skipped if the lock is held, if another run began or was due less than {@code atLeast} from
   * this one, or if the {@link #period} has run. The lock is released as soon as the task ends. The
   * run has failed if the task throws, returns with its thread interrupted, calls
   * {@link Guard#fail}, or loses the lock.
   *
   * <p>With an {@code atLeast} of zero, and without {@link #period}, {@link #untilSuccess} and
   * {@link #alertAfter}, the call is no job. It then only skips the task if the lock is not free.
   *
   * @throws IllegalArgumentException if a job's request has a wait, or is for a shared lock or a
   *     semaphore, or if the cluster is too old to run jobs
   */
  public <E extends Exception> boolean runIfFree(Duration atLeast, Task<E> task)
      throws E, InterruptedException {
    Objects.requireNonNull(task, "task");
    if (Millis.of("atLeast", atLeast, 0) == 0 && !hasJobOption()) {
      Optional<Guard> guard = tryAcquire();
      if (guard.isPresent()) {
        runAndClose(guard.get(), task);
      }
      return guard.isPresent();
    }
    Optional<JobRun> begun = tryBeginRun(atLeast);
    if (begun.isPresent()) {
      try (JobRun run = begun.get()) {
        session.taskLocks.run(List.of(run.guard()), () -> task.run(run.guard()));
        run.succeed();
      }
    }
    return begun.isPresent();
  }

  /**
   * Begins a run as {@link #runIfFree} does, but leaves it to the caller to end it. This is for
   * frameworks such as ShedLock. The call is always a job, even with an {@code atLeast} of zero.
   *
   * @return empty if the lock is held, or the job has already run
   */
  public Optional<JobRun> tryBeginRun(Duration atLeast) throws InterruptedException {
    long atLeastMs = Millis.of("atLeast", atLeast, 0);
    if (waitMs > 0 || mode == Mode.SHARED) {
      throw new IllegalArgumentException(
          "atLeast, period, untilSuccess and alertAfter cannot be combined with waitUpTo, shared or"
              + " permits: to keep such a lock for a least time, sleep inside the lock");
    }
    var job =
        new Request.Job(System.currentTimeMillis(), atLeastMs, period, untilSuccess, alertAfterMs);
    var call =
        new Acquisition(session, options(Optional.of(job), holdingOnThisThread()), Runnable::run);
    Optional<JobRun> run = tryAcquire(call).map(guard -> new JobRun(call, guard));
    try {
      run.map(JobRun::guard).ifPresent(Guard::check);
    } catch (LockLostException loss) {
      run.get().withdraw();
      throw loss;
    }
    return run;
  }

  private <E extends Exception> void runAndClose(Guard guard, Task<E> task) throws E {
    try (guard) {
      session.taskLocks.run(List.of(guard), () -> task.run(guard));
    }
  }

  private boolean hasJobOption() {
    return period.isPresent() || untilSuccess || alertAfterMs.isPresent();
  }

  private Optional<Guard> tryAcquire(Acquisition call) throws InterruptedException {
    try {
      return Optional.of(acquire(call));
    } catch (NotAcquiredException refusal) {
      if (refusal.problem().endsTry()) {
        return Optional.empty();
      }
      throw refusal;
    }
  }

  /**
   * The application never sees the call's future, so the event loop may complete it without running
   * foreign code.
   */
  private Guard acquire(Acquisition call) throws InterruptedException {
    return Futures.callBlocking(() -> session.submit(call), waitMs + session.callMaxMs());
  }

  /** The options of a blocking call, which also holds the locks of the tasks on this thread. */
  Acquisition.Options blockingOptions() {
    return options(Optional.empty(), holdingOnThisThread());
  }

  /**
   * The options of a call that returns a future. The locks of this thread's tasks are not declared
   * as held, because a task need not wait for the future, and then cannot deadlock with it.
   */
  Acquisition.Options asyncOptions() {
    return options(Optional.empty(), holding);
  }

  private List<Guard> holdingOnThisThread() {
    return Stream.concat(holding.stream(), session.taskLocks.enclosing().stream())
        .distinct()
        .toList();
  }

  private Acquisition.Options options(Optional<Request.Job> job, List<Guard> held) {
    if (job.isEmpty() && hasJobOption()) {
      // A guard in try-with-resources cannot see an exception, so a failed run would look good.
      throw new IllegalArgumentException(
          "period, untilSuccess and alertAfter make the lock a job: take it with runIfFree");
    }
    OptionalLong targetMs = job.isPresent() ? OptionalLong.empty() : holdTargetMs;
    var terms = new Request.Terms(session.clientId, mode, ttlMs, metadata, permits, targetMs, job);
    return new Acquisition.Options(
        resource, terms, waitMs, shedsEarly, maxHoldMs, held, session.caller());
  }
}
