import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.ToDoubleFunction;
import java.util.stream.Stream;
import leasehold.Client;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.Version;

/**
 * Measures both semaphores in turn: Comparison LEASEHOLD_URLS ZOOKEEPER_ADDRESS SECONDS PAIRS.
 * Leasehold's workers share one client. Curator's get the number of clients that wins a trial.
 */
final class Comparison {
  /** A worker that waits this long is stuck, and fails the run. */
  private static final Duration WAIT = Duration.ofMinutes(1);

  /**
   * ZooKeeper's servers are JVMs, and reach their speed only once they have compiled their code.
   */
  private static final int WARM_UP_RUNS = 3;

  /** From one that all workers share to one for each. */
  private static final List<Integer> CONNECTIONS = List.of(1, 8, Pool.WORKERS);

  /** The better run counts, so that one stall cannot decide the trial. */
  private static final int TRIAL_ROUNDS = 2;

  /** Enough for several turns of each worker. */
  private static final Duration TRIAL_LENGTH = Duration.ofSeconds(2);

  /** Turns a second. */
  private record Pair(double leasehold, double curator) {
    double ratio() {
      return leasehold / curator;
    }
  }

  private Comparison() {}

  public static void main(String[] arguments) throws Exception {
    Locale.setDefault(Locale.ROOT);
    Duration length = Duration.ofSeconds(Long.parseLong(arguments[2]));
    int pairs = Integer.parseInt(arguments[3]);
    printSetting(length);
    List<CuratorFramework> clients =
        Stream.generate(() -> connect(arguments[1])).limit(Pool.WORKERS).toList();
    try (Client locks = Client.builder().servers(arguments[0]).build()) {
      Pool leasehold = new Pool("Leasehold", () -> semaphore(locks));
      for (Pool pool : List.of(leasehold, curator(clients))) {
        pool.turnsPerSecond(length.multipliedBy(WARM_UP_RUNS));
      }
      Pool curator = fastestCurator(clients);
      leasehold.checkThatItFills();
      curator.checkThatItFills();
      compare(leasehold, curator, length, pairs);
    } finally {
      clients.forEach(CuratorFramework::close);
    }
  }

  private static Pool fastestCurator(List<CuratorFramework> clients) throws Exception {
    int best = 0;
    double bestRate = 0;
    for (int round = 0; round < TRIAL_ROUNDS; round++) {
      for (int connections : CONNECTIONS) {
        double rate = curator(clients.subList(0, connections)).turnsPerSecond(TRIAL_LENGTH);
        System.out.printf("  trial: %5.0f turns a second, connections: %d%n", rate, connections);
        if (rate > bestRate) {
          best = connections;
          bestRate = rate;
        }
      }
    }
    System.out.printf("Curator's connections: %d%n", best);
    return curator(clients.subList(0, best));
  }

  /** Spreads the workers evenly over the clients. */
  private static Pool curator(List<CuratorFramework> clients) {
    var next = new AtomicInteger();
    return new Pool(
        "Curator", () -> semaphore(clients.get(next.getAndIncrement() % clients.size())));
  }

  private static CuratorFramework connect(String address) {
    // The tracker could replace the leader's address with those of all servers.
    CuratorFramework client =
        CuratorFrameworkFactory.builder()
            .connectString(address)
            .ensembleTracker(false)
            .retryPolicy(new RetryOneTime(0))
            .build();
    client.start();
    return client;
  }

  private static Pool.Semaphore semaphore(Client locks) {
    return locks.lock("pool").permits(Pool.PERMITS).waitUpTo(WAIT)::acquire;
  }

  private static Pool.Semaphore semaphore(CuratorFramework zookeeper) {
    var semaphore = new InterProcessSemaphoreV2(zookeeper, "/pool", Pool.PERMITS);
    return () ->
        Objects.requireNonNull(
            semaphore.acquire(WAIT.toSeconds(), TimeUnit.SECONDS), "Curator's wait timed out");
  }

  private static void compare(Pool leasehold, Pool curator, Duration length, int count)
      throws Exception {
    System.out.printf("%n%-14s %10s %10s %7s%n", "turns a second", "Leasehold", "Curator", "ratio");
    List<Pair> pairs = new ArrayList<>();
    for (int number = 1; number <= count; number++) {
      Pair pair = measure(leasehold, curator, length, number % 2 == 1);
      pairs.add(pair);
      printRow("pair " + number, pair.leasehold(), pair.curator(), pair.ratio());
    }
    printRow(
        "median",
        median(pairs, Pair::leasehold),
        median(pairs, Pair::curator),
        median(pairs, Pair::ratio));
    System.out.printf(
        "%-14s %10d %10d%n", "most inside", leasehold.mostInside(), curator.mostInside());
  }

  private static Pair measure(Pool leasehold, Pool curator, Duration length, boolean isCuratorFirst)
      throws Exception {
    double first = (isCuratorFirst ? curator : leasehold).turnsPerSecond(length);
    double second = (isCuratorFirst ? leasehold : curator).turnsPerSecond(length);
    return isCuratorFirst ? new Pair(second, first) : new Pair(first, second);
  }

  private static double median(List<Pair> pairs, ToDoubleFunction<Pair> figure) {
    double[] sorted = pairs.stream().mapToDouble(figure).sorted().toArray();
    return (sorted[(sorted.length - 1) / 2] + sorted[sorted.length / 2]) / 2;
  }

  private static void printSetting(Duration length) {
    System.out.printf(
        "Curator %s with ZooKeeper's client %s, Java %s, %d cores%n",
        InterProcessSemaphoreV2.class.getPackage().getImplementationVersion(),
        Version.getVersion(),
        Runtime.version(),
        Runtime.getRuntime().availableProcessors());
    System.out.printf(
        "%d workers, %d permits, each held for %d ms; runs of %d s after %d s of warm-up%n",
        Pool.WORKERS,
        Pool.PERMITS,
        Pool.HOLD.toMillis(),
        length.toSeconds(),
        WARM_UP_RUNS * length.toSeconds());
  }

  private static void printRow(String label, double leasehold, double curator, double ratio) {
    System.out.printf("%-14s %10.0f %10.0f %7.2f%n", label, leasehold, curator, ratio);
  }
}
