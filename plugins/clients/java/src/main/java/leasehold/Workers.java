package leasehold;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** The threads of a client for all that may block. They start on demand, and end when idle. */
final class Workers {
  /** Longer than the pause between two readings of a credential file, so one thread does them. */
  private static final long IDLE_SECONDS = 30;

  /** A queue that has not moved for this long is behind a task that blocks. */
  private static final long STALL_MS = 250;

  /** A look at the queue that is this late was swallowed by a full heap. */
  private static final long CHECK_MISSED_MS = 4 * STALL_MS;

  /** The bound of a pool in which every task blocks. */
  private static final int THREADS_MAX = 256;

  /** A blocking call on a worker. Its result completes on the event loop. */
  record BlockingTask<T>(CompletableFuture<T> result, Future<?> work) {
    /** The result alone would not tell, because a full heap can swallow it. */
    boolean isOver() {
      return result.isDone() || work.isDone();
    }
  }

  private final EventLoop loop;
  private final GrowingPool completions = new GrowingPool("leasehold-future");
  private final GrowingPool waits = new GrowingPool("leasehold-wait");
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
      // It outlives the caller that happens to start it, and must not inherit its thread locals.
      Thread thread = new Thread(null, work, name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Completes the application's futures, and so runs their stages. */
  Executor completions() {
    return completions;
  }

  /** Does the work of HttpClient for waits, such as their TLS handshakes. */
  Executor waits() {
    return waits;
  }

  /** Runs what must not wait for another task, such as the report of a loss. */
  Executor immediate() {
    return immediate;
  }

  <T> BlockingTask<T> offload(Callable<T> call) {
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
    return new BlockingTask<>(result, immediate.submit(reporting));
  }

  /** Ends idle threads from now on. The pools stay usable for a guard that is closed late. */
  void retire() {
    for (ThreadPoolExecutor pool : List.of(completions.pool, waits.pool, immediate)) {
      pool.setKeepAliveTime(1, TimeUnit.MILLISECONDS);
    }
  }

  /** One thread for any number of short tasks, and a further one whenever all are blocked. */
  private final class GrowingPool implements Executor {
    private final ThreadPoolExecutor pool;
    private final AtomicLong watchedUntilMs = new AtomicLong(Long.MIN_VALUE);

    GrowingPool(String name) {
      pool =
          new ThreadPoolExecutor(
              1,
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
      pool.setCorePoolSize(isStalled ? Math.min(pool.getActiveCount() + 1, THREADS_MAX) : 1);
      watchedUntilMs.set(Long.MIN_VALUE);
      watch();
    }
  }
}
