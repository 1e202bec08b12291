import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.LongStream;

/** Runs the rounds that rounds.py orders. Each worker has a platform thread. */
final class Workers {
  static final Duration WAIT = Duration.ofSeconds(5);

  interface Hold {
    void run() throws InterruptedException;
  }

  /** Acquires one lock, runs the hold, and releases the lock. */
  interface Lock {
    void around(Hold hold) throws Exception;
  }

  private record Round(long beginNanos, double seconds) {
    long micros() {
      return (System.nanoTime() - beginNanos) / 1000;
    }

    LongStream work(Lock lock) throws Exception {
      LongStream.Builder times = LongStream.builder();
      Hold hold =
          () -> {
            times.add(micros());
            if (micros() < 0) {
              Thread.sleep(1);
            }
            times.add(micros());
          };
      while (micros() < seconds * 1e6) {
        times.add(micros());
        lock.around(hold);
        times.add(micros());
      }
      return times.build();
    }
  }

  private Workers() {}

  /** Runs rounds until the input ends. Each worker of a round calls the function once. */
  static void serve(Function<String, Lock> lockNamed) throws Exception {
    IO.println("ready");
    for (String order = IO.readln(); order != null; order = IO.readln()) {
      List<String> words = List.of(order.split(" "));
      long leadMillis = Long.parseLong(words.get(0)) - System.currentTimeMillis();
      Round round =
          new Round(System.nanoTime() + leadMillis * 1_000_000, Double.parseDouble(words.get(1)));
      for (Future<LongStream> worker : run(round, words.stream().skip(2).map(lockNamed).toList())) {
        String times = worker.get().mapToObj(Long::toString).collect(Collectors.joining(" "));
        IO.println("cycles " + times);
      }
    }
  }

  /** Returns when all workers have ended. */
  private static List<Future<LongStream>> run(Round round, List<Lock> locks) {
    try (ExecutorService threads = Executors.newCachedThreadPool()) {
      return locks.stream().map(lock -> threads.submit(() -> round.work(lock))).toList();
    }
  }
}
