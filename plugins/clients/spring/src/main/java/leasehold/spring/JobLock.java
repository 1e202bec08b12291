package leasehold.spring;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Deque;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.Consumer;
import leasehold.Guard;
import leasehold.LockLostException;

/**
 * The lock of a running ShedLock job. It is lost with its grant, or when {@code lockAtMostFor} has
 * passed. The job may hand it to other threads.
 */
public final class JobLock {
  private static final System.Logger LOG = System.getLogger("leasehold");

  /** Jobs can nest, and another thread may unlock one. */
  private static final ThreadLocal<Deque<JobLock>> RUNNING =
      ThreadLocal.withInitial(ConcurrentLinkedDeque::new);

  private final Deque<JobLock> jobsOfThread = RUNNING.get();
  private final CompletableFuture<LockLostException> lost = new CompletableFuture<>();
  private final Guard guard;
  private CompletableFuture<Void> timer = new CompletableFuture<>();
  private long startNanos;
  private Duration atMost;
  private boolean hasEnded;

  private JobLock(Guard guard) {
    this.guard = guard;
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

  /** Give it to the storage before the first read and with every write. An extension keeps it. */
  public long token() {
    return guard.token();
  }

  /** The headers for HTTP storage behind a fence. */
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

  /** Calls back once, on another thread, if the lock is lost before the job ends. It may block. */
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

  static JobLock begin(Guard guard, Duration atMost) {
    JobLock job = new JobLock(guard);
    job.jobsOfThread.addLast(job);
    job.setDeadline(atMost);
    guard.onLost(job::lose);
    return job;
  }

  /** Unlike the callback of {@link #onLost}, the action must not block. */
  void whenLost(Runnable action) {
    lost.thenRun(action);
  }

  /** Moves the deadline, unless the lock is lost. */
  synchronized boolean extend(Duration atMost) {
    if (isOverdue() || guard.state() == Guard.State.LOST) {
      return false;
    }
    setDeadline(atMost);
    return true;
  }

  /** The time since the grant, or since the last extension. */
  synchronized Duration elapsed() {
    return Duration.ofNanos(System.nanoTime() - startNanos);
  }

  /** The caller releases the grant. */
  synchronized void end() {
    hasEnded = true;
    timer.cancel(false);
    leaveThread();
  }

  /** The thread goes on to other jobs, which this one's loss must not interrupt later. */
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

  /** The client's own longest hold would not do, because it cannot be extended. */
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
      lose(loss);
      guard.closeAsync();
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
