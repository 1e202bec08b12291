package leasehold.spring;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Deque;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.Consumer;
import leasehold.Guard;
import leasehold.JobRun;
import leasehold.LockLostException;

/**
 * The lock of a running ShedLock job, which the job gets from {@link #current}. It gives the job
 * its fencing token, and tells the job if the lock is lost. That happens when the service no longer
 * confirms the lock, or when the job's {@code lockAtMostFor} has passed. The job may hand this
 * object to other threads.
 */
public final class JobLock {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /**
   * The jobs that run on each thread, the innermost last, because one job can call another. The
   * deque is concurrent, because another thread may unlock a job.
   */
  private static final ThreadLocal<Deque<JobLock>> RUNNING =
      ThreadLocal.withInitial(ConcurrentLinkedDeque::new);

  private final Deque<JobLock> jobsOfThread = RUNNING.get();
  private final CompletableFuture<LockLostException> lost = new CompletableFuture<>();
  private final Run run;
  private final JobRun grant;
  private final Guard guard;
  private CompletableFuture<Void> timer = new CompletableFuture<>();
  private long startNanos;
  private Duration atMost;
  private boolean hasEnded;

  private JobLock(Run run, JobRun grant) {
    this.run = run;
    this.grant = grant;
    guard = grant.guard();
  }

  /**
   * The lock of the innermost job on this thread.
   *
   * @throws IllegalStateException if there is none
   */
  public static JobLock current() {
    JobLock job = RUNNING.get().peekLast();
    if (job == null) {
      throw new IllegalStateException(
          "this thread holds no lock from a LeaseholdLockProvider:"
              + " call the @SchedulerLock method through its Spring bean");
    }
    return job;
  }

  /** The name of the lock, with the provider's prefix. */
  public String resource() {
    return guard.resource();
  }

  /**
   * The fencing token. Give it to the storage before the first read and with every write, so that
   * the storage can refuse an earlier holder. Extending the lock does not change the token.
   */
  public long token() {
    return guard.token();
  }

  /** The headers that carry the lock's name, token and mode to HTTP storage that checks tokens. */
  public Map<String, String> headers() {
    return guard.headers();
  }

  /** Throws {@link LockLostException} unless the lock is valid now. */
  public synchronized void check() {
    if (hasEnded) {
      throw new LockLostException("the lock " + resource() + " was released");
    }
    if (isOverdue()) {
      throw overdue();
    }
    guard.check();
  }

  /**
   * Calls the callback once, on another thread, if the lock is lost before the job ends. The
   * callback may block.
   */
  public void onLost(Consumer<? super LockLostException> callback) {
    Objects.requireNonNull(callback, "callback");
    lost.thenAccept(loss -> new Thread(() -> callback.accept(loss), "leasehold-job-lost").start());
  }

  /** Interrupts the calling thread if the lock is lost, but never once the job has ended. */
  public synchronized void interruptOnLoss() {
    if (!hasEnded) {
      lost.thenRun(Thread.currentThread()::interrupt);
    }
  }

  /** The run of the innermost job on this thread. */
  static Optional<Run> currentRun() {
    return Optional.ofNullable(RUNNING.get().peekLast()).map(job -> job.run);
  }

  static JobLock begin(Run run, JobRun grant, Duration atMost) {
    JobLock job = new JobLock(run, grant);
    job.jobsOfThread.addLast(job);
    job.setDeadline(atMost);
    job.guard.onLost(job::lose);
    return job;
  }

  /** Runs the action on the thread that notices a loss, so the action must not block. */
  void whenLost(Runnable action) {
    lost.thenRun(action);
  }

  /** Starts {@code lockAtMostFor} again with this length. Returns false if the lock is lost. */
  synchronized boolean extend(Duration atMost) {
    if (isOverdue() || guard.state() == Guard.State.LOST) {
      return false;
    }
    setDeadline(atMost);
    return true;
  }

  /** Notes that the job has ended, so that no loss is reported any more. It releases nothing. */
  synchronized void end() {
    if (isOverdue()) {
      // The timer may not have fired yet.
      guard.fail();
    }
    hasEnded = true;
    timer.cancel(false);
    leaveThread();
  }

  /**
   * Detaches the job from its thread after a failed extension, when ShedLock will never unlock it.
   * The loss is reported right now, because a later report could interrupt the thread while it runs
   * another job.
   */
  synchronized void abandon() {
    try {
      check();
    } catch (LockLostException loss) {
      lose(loss);
    }
    leaveThread();
  }

  private void leaveThread() {
    jobsOfThread.remove(this);
  }

  /**
   * Starts the timer for {@code lockAtMostFor}. The client's {@code maxHold} cannot do this job,
   * because ShedLock can extend the time, and {@code maxHold} is fixed at the acquire.
   */
  private synchronized void setDeadline(Duration atMost) {
    this.atMost = atMost;
    startNanos = System.nanoTime();
    timer.cancel(false);
    timer = new CompletableFuture<>();
    timer.thenRun(this::expire);
    timer.completeOnTimeout(null, NANOSECONDS.convert(atMost), NANOSECONDS);
  }

  private synchronized void expire() {
    if (!hasEnded && isOverdue()) {
      LockLostException loss = overdue();
      guard.fail();
      lose(loss);
      grant.closeAsync();
      LOG.log(Level.WARNING, loss.getMessage());
    }
  }

  private synchronized void lose(LockLostException loss) {
    if (!hasEnded) {
      lost.complete(loss);
    }
  }

  private boolean isOverdue() {
    return System.nanoTime() - startNanos >= NANOSECONDS.convert(atMost);
  }

  private LockLostException overdue() {
    return new LockLostException(
        "the lock " + resource() + " is lost: lockAtMostFor (" + atMost + ") has elapsed");
  }
}
