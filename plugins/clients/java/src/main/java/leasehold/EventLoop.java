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
 * One thread for the state and the timers of a client. It never blocks and runs no code of the
 * application. It ends when nothing is left to do, so a client that is dropped leaks nothing.
 *
 * <p>It is no executor of the JDK, because a tracing agent would pass a caller's context through
 * that to the renewals, against the scenarios of tracing.py.
 *
 * <p>Other threads may call only {@link #execute}, {@link #isCurrent} and {@link #log}.
 */
final class EventLoop implements Executor {
  /** Keeps a lasting fault, such as a full heap, from spinning the thread. */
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

  // These change only under the monitor.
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

  /** Runs the action after the delay, unless the future completes first, on the loop. */
  void unlessDone(CompletableFuture<?> future, long delayMs, Runnable action) {
    Futures.always(future, schedule(delayMs, action)::cancel);
  }

  /** Completes when the step has ended in any way, or after the time-out. */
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

  /** All locks of the client depend on this thread, so it outlives any fault. */
  private void recoverFrom(Throwable fault) {
    try {
      LockSupport.parkNanos(FAULT_PAUSE_NANOS);
      log.fault(fault);
    } catch (OutOfMemoryError ignored) {
      // The heap is still full, and the next turn tries again.
    }
  }

  private void turn() {
    // A timer fires only if it was due before the tasks ran, so an answer that has arrived comes
    // before its time-out.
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
    // A stray interrupt would end every sleep at once.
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
      // A timer that ran out of memory does not get here, and fires again.
      timer.cancel();
    }
  }

  private synchronized int countTasks() {
    return tasks.size();
  }

  private synchronized Runnable takeTask() {
    return tasks.remove();
  }

  /** Every request and every pool of connections has a timer. */
  private synchronized boolean stopIfIdle() {
    if (!tasks.isEmpty() || !timers.isEmpty()) {
      return false;
    }
    thread = null;
    return true;
  }
}
