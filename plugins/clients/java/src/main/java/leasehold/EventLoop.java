package leasehold;

import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.NavigableSet;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * The one thread that runs a client's tasks and timers, so that most of the client's state needs no
 * mutex. Its tasks must never block or run code of the application, because that would delay the
 * renewals. The thread starts on demand and ends when no task or timer is left, so a client that
 * the application drops leaks no thread.
 *
 * <p>This is not one of the JDK's executors, because a tracing agent instruments those. The agent
 * would pass a caller's trace context on to the renewals, which belong to no caller.
 *
 * <p>Other threads may call only {@link #execute}, {@link #isCurrent} and {@link #log}.
 */
final class EventLoop implements Executor {
  /** The pause after an uncaught error, so that a full heap does not make the thread spin. */
  private static final long FAULT_PAUSE_NANOS = 20_000_000;

  /** An action that is due later. */
  final class Timer {
    final long dueMs;
    private final long sequence = timersMade++;
    private final Runnable action;

    private Timer(long dueMs, Runnable action) {
      this.dueMs = dueMs;
      this.action = action;
    }

    void cancel() {
      timers.remove(this);
    }
  }

  private final NavigableSet<Timer> timers =
      new TreeSet<>(
          Comparator.comparingLong((Timer timer) -> timer.dueMs)
              .thenComparingLong(timer -> timer.sequence));
  private final Log log = new Log(this::isCurrent);
  private long timersMade;

  // These two fields change only under the monitor. `thread` is null while the loop is stopped.
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private volatile Thread thread;

  @Override
  public synchronized void execute(Runnable task) {
    if (thread == null) {
      start();
    }
    tasks.add(task);
    if (!isCurrent()) {
      LockSupport.unpark(thread);
    }
  }

  boolean isCurrent() {
    return Thread.currentThread() == thread;
  }

  Log log() {
    return log;
  }

  Timer schedule(long delayMs, Runnable action) {
    Timer timer = new Timer(Moment.steadyMs() + delayMs, action);
    timers.add(timer);
    return timer;
  }

  /**
   * Runs the action after the delay, unless the future completes first. The future must be
   * completed on the loop, because that cancels the timer.
   */
  void unlessDone(CompletableFuture<?> future, long delayMs, Runnable action) {
    Futures.always(future, schedule(delayMs, action)::cancel);
  }

  /** Returns a future that succeeds when the step has ended in any way, or after the timeout. */
  CompletableFuture<Void> doneOrLate(CompletableFuture<?> step, long timeoutMs) {
    CompletableFuture<Void> over = new CompletableFuture<>();
    Futures.always(step, () -> over.complete(null));
    unlessDone(over, timeoutMs, () -> over.complete(null));
    return over;
  }

  private void start() {
    Thread started = Workers.daemons("leasehold-loop").newThread(this::run);
    started.start();
    thread = started;
  }

  private void run() {
    do {
      try {
        turn();
      } catch (RuntimeException | Error fault) {
        recoverFrom(fault);
      }
    } while (isCurrent());
  }

  /**
   * Logs an uncaught error. The thread must survive it, because it renews all the client's locks.
   */
  private void recoverFrom(Throwable fault) {
    try {
      LockSupport.parkNanos(FAULT_PAUSE_NANOS);
      log.fault(fault);
    } catch (OutOfMemoryError _) {
      // The heap is still full, and the next turn tries again.
    }
  }

  private void turn() {
    // A timer fires only if it was due before the tasks ran. So a response that has already arrived
    // is handled before its timeout, even after a pause of the process.
    long nowMs = Moment.steadyMs();
    for (int left = countTasks(); left > 0; left--) {
      takeTask().run();
    }
    fireTimers(nowMs);
    if (!stopIfIdle()) {
      sleep();
    }
  }

  private void sleep() {
    // Clear the interrupt flag. While it is set, parkNanos returns at once, and the loop would
    // spin.
    Thread.interrupted();
    if (countTasks() == 0 && !timers.isEmpty()) {
      LockSupport.parkNanos(
          TimeUnit.MILLISECONDS.toNanos(timers.first().dueMs - Moment.steadyMs()));
    }
  }

  private void fireTimers(long nowMs) {
    while (!timers.isEmpty() && timers.first().dueMs <= nowMs) {
      Timer timer = timers.first();
      try {
        timer.action.run();
      } catch (RuntimeException | LinkageError fault) {
        log.fault(fault);
      }
      // An action that throws OutOfMemoryError skips this line, so its timer stays and fires again.
      timer.cancel();
    }
  }

  private synchronized int countTasks() {
    return tasks.size();
  }

  private synchronized Runnable takeTask() {
    return tasks.remove();
  }

  /**
   * Ends the thread if no task or timer is left. Every open request and every idle pool of
   * connections has a timer, so the loop keeps running while one of those exists.
   */
  private synchronized boolean stopIfIdle() {
    if (!tasks.isEmpty() || !timers.isEmpty()) {
      return false;
    }
    thread = null;
    return true;
  }
}
