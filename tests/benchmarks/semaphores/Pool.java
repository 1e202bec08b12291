import java.time.Duration;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/** Workers that take turns at one semaphore, and count how many of them are inside. */
final class Pool {
  static final int WORKERS = 50;
  static final int PERMITS = 5;

  /** Short, so that the service bounds the rate, but long enough for holders to overlap. */
  static final Duration HOLD = Duration.ofMillis(1);

  /** Long enough for a slow service to grant a permit too many before the first comes back. */
  private static final Duration FILLING_HOLD = Duration.ofMillis(500);

  /** One worker's access to the semaphore. */
  interface Semaphore {
    AutoCloseable acquire() throws Exception;
  }

  private final String name;
  private final Supplier<Semaphore> semaphores;
  private final AtomicInteger inside = new AtomicInteger();
  private final AtomicInteger mostInside = new AtomicInteger();

  Pool(String name, Supplier<Semaphore> semaphores) {
    this.name = name;
    this.semaphores = semaphores;
  }

  /** Shows that every permit is given out, which short turns need not do. */
  void checkThatItFills() throws Exception {
    run(Duration.ZERO, FILLING_HOLD);
    if (mostInside.get() < PERMITS) {
      throw new IllegalStateException(name + " admitted only " + mostInside + " workers");
    }
  }

  /** Counts the last turn of each worker, and the time that it takes beyond the length. */
  double turnsPerSecond(Duration length) throws Exception {
    long startNanos = System.nanoTime();
    long turns = run(length, HOLD);
    return turns * 1e9 / (System.nanoTime() - startNanos);
  }

  int mostInside() {
    return mostInside.get();
  }

  private long run(Duration length, Duration hold) throws Exception {
    long endNanos = System.nanoTime() + length.toNanos();
    Callable<Long> worker = () -> work(endNanos, hold);
    ExecutorService threads = Executors.newFixedThreadPool(WORKERS);
    long turns = 0;
    try {
      for (Future<Long> done : threads.invokeAll(Collections.nCopies(WORKERS, worker))) {
        turns += done.get();
      }
    } finally {
      threads.shutdown();
    }
    if (mostInside.get() > PERMITS) {
      throw new IllegalStateException(name + " admitted " + mostInside + " workers at once");
    }
    return turns;
  }

  private long work(long endNanos, Duration hold) throws Exception {
    Semaphore semaphore = semaphores.get();
    long turns = 0;
    do {
      AutoCloseable permit = semaphore.acquire();
      try (permit) {
        mostInside.accumulateAndGet(inside.incrementAndGet(), Math::max);
        Thread.sleep(hold.toMillis());
        inside.decrementAndGet();
      }
      turns++;
    } while (System.nanoTime() - endNanos < 0);
    return turns;
  }
}
