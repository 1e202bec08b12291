package leasehold;

import java.io.IOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayDeque;
import java.util.NavigableSet;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * The one thread that runs a client's tasks, timers and sockets, so that most of the client's state
 * needs no mutex. Its tasks must never block or run code of the application, because that would
 * delay the renewals. The thread starts on demand and ends when no task or timer is left, so a
 * client that the application drops leaks no thread.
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
  final class Timer implements Comparable<Timer> {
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

    @Override
    public int compareTo(Timer other) {
      int byTime = Long.compare(dueMs, other.dueMs);
      return byTime != 0 ? byTime : Long.compare(sequence, other.sequence);
    }
  }

  private final NavigableSet<Timer> timers = new TreeSet<>();
  private final Log log = new Log(this::isCurrent);
  private long timersMade;

  // These two fields change only under the monitor. `thread` is null while the loop is stopped.
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private volatile Thread thread;

  /** Null until the running thread has a socket. Without one, the loop needs no file descriptor. */
  private volatile Selector selector;

  @Override
  public void execute(Runnable task) {
    // Whoever has added an earlier task has already woken the loop.
    if (addTask(task) == 1 && !isCurrent()) {
      Selector watching = selector;
      if (watching == null) {
        LockSupport.unpark(thread);
      } else {
        watching.wakeup();
      }
    }
  }

  /**
   * Makes the channel non-blocking, and runs {@code onReady} as a task whenever the channel is
   * ready for an operation that its key is interested in.
   */
  SelectionKey register(SocketChannel channel, Runnable onReady) throws IOException {
    if (selector == null) {
      selector = Selector.open();
    }
    return channel.configureBlocking(false).register(selector, 0, onReady);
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
      } catch (IOException | RuntimeException | Error fault) {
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

  private void turn() throws IOException {
    // A timer fires only if it was due before the sockets were read. So a response that has already
    // arrived is handled before its timeout, even after a pause of the process.
    long nowMs = Moment.steadyMs();
    awaitWork(countTasks() > 0 || timers.isEmpty() ? 0 : timers.first().dueMs - nowMs);
    for (int left = countTasks(); left > 0; left--) {
      takeTask().run();
    }
    fireTimers(nowMs);
    stopIfIdle();
  }

  /** Sleeps until a task comes, a socket is ready or the time is over. Ready sockets add tasks. */
  private void awaitWork(long sleepMs) throws IOException {
    // Clear the interrupt flag. While it is set, no sleep lasts, and the loop would spin.
    Thread.interrupted();
    if (selector == null) {
      LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(sleepMs));
    } else if (sleepMs > 0) {
      selector.select(this::onReady, sleepMs);
    } else {
      selector.selectNow(this::onReady);
    }
  }

  private void onReady(SelectionKey key) {
    addTask((Runnable) key.attachment());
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

  /** Returns how many tasks are queued now. */
  private synchronized int addTask(Runnable task) {
    if (thread == null) {
      start();
    }
    tasks.add(task);
    return tasks.size();
  }

  private synchronized int countTasks() {
    return tasks.size();
  }

  private synchronized Runnable takeTask() {
    return tasks.remove();
  }

  /**
   * Ends the thread if no task or timer is left. Every open request and every idle connection
   * has a timer, so the loop keeps running while one of those exists.
   */
  private synchronized void stopIfIdle() throws IOException {
    if (tasks.isEmpty() && timers.isEmpty()) {
      try (Selector _ = selector) {
        selector = null;
        thread = null;
      }
    }
  }
}
