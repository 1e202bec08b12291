package leasehold;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.NavigableSet;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.locks.LockSupport;

/**
 * One thread for all sockets and timers of a client. It never blocks and runs no code of the
 * application. It ends when nothing is left to watch, so a client that is dropped leaks nothing.
 *
 * <p>Other threads may call only {@link #execute} and {@link #log}.
 */
final class EventLoop implements Executor {
  /** Larger than any TLS record. */
  private static final int READ_BUFFER_BYTES = 64 * 1024;

  /** Keeps a lasting fault, such as a full heap, from spinning the thread. */
  private static final long FAULT_PAUSE_NANOS = 20_000_000;

  /** An action that is due later. */
  final class Timer {
    private final long sequence = timersMade++;
    private final long dueMs;
    private final Runnable action;

    private Timer(long dueMs, Runnable action) {
      this.dueMs = dueMs;
      this.action = action;
    }

    long dueMs() {
      return dueMs;
    }

    void cancel() {
      timers.remove(this);
    }
  }

  private final NavigableSet<Timer> timers =
      new TreeSet<>(
          Comparator.comparingLong(Timer::dueMs).thenComparingLong(timer -> timer.sequence));
  private final ByteBuffer readBuffer = ByteBuffer.allocate(READ_BUFFER_BYTES);
  private final Log log = new Log(this::isCurrent);
  private long timersMade;

  // These change only under the monitor.
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private volatile Thread thread;
  private Selector selector;

  @Override
  public synchronized void execute(Runnable task) {
    if (thread == null) {
      start();
    }
    tasks.add(task);
    if (!isCurrent()) {
      selector.wakeup();
    }
  }

  private boolean isCurrent() {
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

  SelectionKey register(SocketChannel channel, Runnable onReady) throws IOException {
    return channel.register(selector, 0, onReady);
  }

  /** An empty buffer that all connections share. Its content lasts until the next call. */
  ByteBuffer readBuffer() {
    return readBuffer.clear();
  }

  private void start() {
    try {
      if (selector == null || !selector.isOpen()) {
        selector = Selector.open();
      }
    } catch (IOException error) {
      throw new UnavailableException(
          "cannot open the client's NIO selector: " + error, Problem.NONE, error);
    }
    Thread started = Workers.daemons("leasehold-io").newThread(this::run);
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

  /** All locks of the client depend on this thread, so it outlives any fault. */
  private void recoverFrom(Throwable fault) {
    try {
      LockSupport.parkNanos(FAULT_PAUSE_NANOS);
      log.fault(fault);
    } catch (OutOfMemoryError ignored) {
      // The heap is still full, and the next turn tries again.
    }
  }

  private void turn() throws IOException {
    for (int left = countTasks(); left > 0; left--) {
      takeTask().run();
    }
    if (stopIfIdle()) {
      return;
    }
    // A timer fires only if it was due before the sockets were read. So after a pause of the
    // process, an answer that has arrived comes before its time-out.
    long nowMs = Moment.steadyMs();
    serveSockets(nowMs);
    fireTimers(nowMs);
  }

  private void serveSockets(long nowMs) throws IOException {
    // A stray interrupt would end every select at once.
    Thread.interrupted();
    long sleepMs = timers.isEmpty() ? Long.MAX_VALUE : timers.first().dueMs - nowMs;
    if (sleepMs <= 0 || countTasks() > 0) {
      selector.selectNow();
    } else {
      selector.select(Math.min(sleepMs, Integer.MAX_VALUE));
    }
    for (SelectionKey key : selector.selectedKeys()) {
      ((Runnable) key.attachment()).run();
    }
    selector.selectedKeys().clear();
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

  /** Every open connection has a timer, so without timers there is nothing to watch. */
  private synchronized boolean stopIfIdle() throws IOException {
    if (!tasks.isEmpty() || !timers.isEmpty()) {
      return false;
    }
    thread = null;
    selector.close();
    return true;
  }
}
