package leasehold;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The client's thread pools, for all work that may block and so must not run on the event loop: DNS
 * lookups, file reads, TLS handshakes and the application's callbacks. Threads start on demand, and
 * end when they are idle.
 */
final class Workers {
  /**
   * An idle thread ends after this time. It is longer than the interval between two reads of a
   * credential file, so those reads reuse one thread.
   */
  private static final long IDLE_SECONDS = 30;

  /** If a task stays first in a pool's queue for this long, the pool's threads count as blocked. */
  private static final long STALL_MS = 250;

  /**
   * If a planned check of a queue has not run after this time, an OutOfMemoryError has dropped it,
   * and the next task plans a new check.
   */
  private static final long CHECK_MISSED_MS = 4 * STALL_MS;

  /** A {@link GrowingPool} stops growing at this size, even if all its tasks block. */
  private static final int THREADS_MAX = 256;

  private static final int CORES =
      Math.min(Runtime.getRuntime().availableProcessors(), THREADS_MAX);

  /**
   * A blocking call that runs on a worker thread.
   *
   * @param result the call's value or error, which is completed on the event loop
   * @param work the task on the worker thread
   */
  record BlockingTask<T>(CompletableFuture<T> result, Future<?> work) {
    /** Whether the call has ended. After an OutOfMemoryError, {@code result} may never complete. */
    boolean isOver() {
      return result.isDone() || work.isDone();
    }
  }

  private final EventLoop loop;
  private final GrowingPool completions = new GrowingPool("leasehold-future", 1);
  private final GrowingPool acquireHandshakes =
      new GrowingPool("leasehold-handshake", Math.ceilDiv(CORES, 2));
  private final ThreadPoolExecutor immediate =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          IDLE_SECONDS,
          TimeUnit.SECONDS,
          new SynchronousQueue<>(),
          daemons("leasehold-worker"));

  Workers(EventLoop loop) {
    this.loop = loop;
  }

  static ThreadFactory daemons(String name) {
    return work -> {
      // The thread outlives whichever caller happens to start it, so it must not inherit that
      // caller's thread locals.
      Thread thread = new Thread(null, work, name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** The pool that completes the application's futures, and so runs their dependent stages. */
  Executor completions() {
    return completions;
  }

  /**
   * The pool for the TLS handshakes of acquires. They come in bursts, so they get only half of the
   * cores, and the handshake of a renewal or a release does not queue with them.
   */
  Executor acquireHandshakes() {
    return acquireHandshakes;
  }

  /** A pool without a queue, for tasks that must not wait for others, such as reporting a loss. */
  Executor immediate() {
    return immediate;
  }

  /** Runs a blocking call on a worker thread, and delivers its outcome on the event loop. */
  <T> BlockingTask<T> offload(Callable<T> call) {
    return offload(immediate, call);
  }

  <T> BlockingTask<T> offload(Executor pool, Callable<T> call) {
    CompletableFuture<T> result = new CompletableFuture<>();
    Runnable reporting =
        () -> {
          try {
            T value = call.call();
            loop.execute(() -> result.complete(value));
          } catch (Exception | Error error) {
            loop.execute(() -> result.completeExceptionally(error));
          }
        };
    FutureTask<Void> work = new FutureTask<>(reporting, null);
    pool.execute(work);
    return new BlockingTask<>(result, work);
  }

  /**
   * Makes idle threads end at once. The pools stay usable, because the application may still close
   * a guard after it has closed the client.
   */
  void retire() {
    for (ThreadPoolExecutor pool : List.of(completions.pool, acquireHandshakes.pool, immediate)) {
      pool.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
    }
  }

  /**
   * A pool that uses a few threads for any number of short tasks, so that a burst starts no more.
   * It adds a thread whenever its queue stalls, so that a blocking task does not stop the others.
   */
  private final class GrowingPool implements Executor {
    private final ThreadPoolExecutor pool;
    private final int usualThreads;
    private final AtomicLong watchedUntilMs = new AtomicLong(Long.MIN_VALUE);

    GrowingPool(String name, int usualThreads) {
      this.usualThreads = usualThreads;
      pool =
          new ThreadPoolExecutor(
              usualThreads,
              THREADS_MAX,
              IDLE_SECONDS,
              TimeUnit.SECONDS,
              new LinkedBlockingQueue<>(),
              daemons(name));
      pool.allowCoreThreadTimeOut(true);
    }

    @Override
    public void execute(Runnable task) {
      pool.execute(task);
      watch();
    }

    /**
     * If tasks are queued, plans a check of whether the queue has moved, unless a check is pending.
     */
    private void watch() {
      Runnable first = pool.getQueue().peek();
      long nowMs = Moment.steadyMs();
      long untilMs = watchedUntilMs.get();
      boolean needsWatch = first != null && untilMs < nowMs;
      if (needsWatch && watchedUntilMs.compareAndSet(untilMs, nowMs + CHECK_MISSED_MS)) {
        loop.execute(() -> loop.schedule(STALL_MS, () -> growIfStillFirst(first)));
      }
    }

    private void growIfStillFirst(Runnable task) {
      boolean isStalled = pool.getQueue().peek() == task;
      int wanted = isStalled ? pool.getActiveCount() + 1 : usualThreads;
      pool.setCorePoolSize(Math.min(wanted, THREADS_MAX));
      watchedUntilMs.set(Long.MIN_VALUE);
      watch();
    }
  }
}
