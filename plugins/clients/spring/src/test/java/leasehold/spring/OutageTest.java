package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntConsumer;
import java.util.function.Supplier;
import leasehold.Client;
import leasehold.Guard;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Two instances on a real node, one of them behind a link that fails. */
class OutageTest {
  private static final Duration LONG = ofHours(1);

  /** Just long enough to count as a delay. */
  private static final Duration STALL = Duration.ofMillis(600);

  private static final Duration FIXED_DELAY = Duration.ofMillis(100);

  @TempDir private Path data;
  private Node node;
  private Link link;
  private Client direct;
  private Client linked;

  @BeforeEach
  void start() throws IOException, InterruptedException {
    node = Node.start(data);
    link = new Link(node);
    direct = node.client();
    linked = Client.builder().servers(link.url()).timeout(LONG).build();
    linked.lock("ready").acquire().close();
  }

  @AfterEach
  void stop() throws IOException {
    direct.close(ZERO);
    linked.close(ZERO);
    link.close();
    node.close();
  }

  private static Optional<SimpleLock> lock(Client client, String name, Duration atLeast) {
    return lock(new LeaseholdLockProvider(client, ""), name, atLeast);
  }

  private static Optional<SimpleLock> lock(LockProvider provider, String name, Duration atLeast) {
    return provider.lock(new LockConfiguration(Instant.now(), name, LONG, atLeast));
  }

  private void awaitFree(String resource) {
    direct.lock(resource).waitUpTo(LONG).acquireAsync().join().close();
  }

  /** Both faults share one outage, which lasts for as long as the client tries a release. */
  @Test
  @FullTierOnly
  void neitherAFailedReleaseNorALostAnswerLeavesALockAfterARestart() throws Exception {
    SimpleLock ending = lock(linked, "ending", ZERO).orElseThrow();
    CompletableFuture<Void> answerLost = link.set(Link.State.LOSING_ANSWERS);
    var starting = new FutureTask<>(() -> lock(linked, "starting", ZERO));
    Thread scheduler = new Thread(starting);
    scheduler.start();
    answerLost.get();
    assertThat(direct.leader("starting")).isPresent();

    node.close();
    scheduler.interrupt();
    assertThatThrownBy(starting::get).hasCauseInstanceOf(LockException.class);
    ending.unlock();

    node = Node.start(data);
    link.leadTo(node);
    link.set(Link.State.UP);
    direct.close();
    direct = node.client();
    awaitFree("ending");
    awaitFree("starting");
  }

  @Test
  void aDelayedInstanceDoesNotRepeatTheTickOfAnother() throws Exception {
    CompletableFuture<Void> refused = link.set(Link.State.DOWN);
    var delayed = CompletableFuture.supplyAsync(() -> lock(linked, "a", ofSeconds(1)));
    refused.get();

    lock(direct, "a", ofSeconds(1)).orElseThrow().unlock();
    awaitFree("a#at-least");
    link.set(Link.State.UP);
    assertThat(delayed.get()).isEmpty();
  }

  /** The stall has to last, since the provider goes by the time that its calls take. */
  private static void stall() {
    pause(STALL);
  }

  private static void pause(Duration time) {
    new CompletableFuture<>().completeOnTimeout(null, time.toMillis(), MILLISECONDS).join();
  }

  private <T> T throughAStall(Supplier<T> call) throws Exception {
    CompletableFuture<Void> refused = link.set(Link.State.DOWN);
    CompletableFuture<T> result = CompletableFuture.supplyAsync(call);
    refused.get();
    stall();
    link.set(Link.State.UP);
    return result.get();
  }

  @Test
  void aStallCostsNoTickAfterARecentRunAndASkippedTry() throws Exception {
    lock(direct, "a", ofSeconds(1)).orElseThrow().unlock();
    awaitFree("a#at-least");
    // This leaves the same grant as a try that is skipped.
    direct.lock("a").acquire().close();
    assertThat(throughAStall(() -> lock(linked, "a", ofSeconds(1)))).isPresent();
  }

  /** The action gets the number of each call, from 1, before that is made. */
  private Client clientThatFirst(IntConsumer action) {
    var calls = new AtomicInteger();
    Supplier<Map<String, String>> headers =
        () -> {
          action.accept(calls.incrementAndGet());
          return Map.of();
        };
    return Client.builder().servers(node.url()).callHeaders(headers).build();
  }

  @Test
  void aDelayedTickWaitsForTheReleaseThatItHasOvertaken() throws Exception {
    new Markers(direct).setDated("a#just-ran", ofMinutes(1), Instant.now().minusSeconds(30));
    Guard lastRun = direct.lock("a").acquire();
    IntConsumer stallThenRelease =
        call -> {
          if (call == 1) {
            stall();
          } else {
            lastRun.close();
          }
        };
    try (Client delayed = clientThatFirst(stallThenRelease)) {
      lock(delayed, "a", ofSeconds(5)).orElseThrow().unlock();
    }
  }

  /** This thread does what Spring's scheduler does for a job with a {@code fixedDelay}. */
  @Test
  @FullTierOnly
  void aPollerKeepsRunningAfterAStall() throws IOException {
    IntConsumer stallOnce =
        call -> {
          if (call == 1) {
            stall();
          }
        };
    try (Client stalling = clientThatFirst(stallOnce)) {
      var provider = new LeaseholdLockProvider(stalling, "");
      int runs = 0;
      while (runs < 3) {
        boolean isDue = node.expiries("a#at-least").isEmpty();
        Optional<SimpleLock> run = lock(provider, "a", ofSeconds(1));
        if (run.isPresent()) {
          run.get().unlock();
          runs++;
        } else {
          assertThat(isDue).as("is skipped although lockAtLeastFor is over").isFalse();
        }
        pause(FIXED_DELAY);
      }
    }
  }

  @Test
  void aMarkerThatAStallHeldUpEndsWithLockAtLeastFor() throws Exception {
    SimpleLock running = lock(linked, "a", ofMinutes(1)).orElseThrow();
    throughAStall(
        () -> {
          running.unlock();
          return null;
        });
    Duration rest = ofMinutes(1).minus(STALL);
    // The client adds a twenty-fifth to the TTL.
    Duration ttlMax = rest.plus(rest.dividedBy(25));
    assertThat(node.expiries("a#at-least"))
        .singleElement()
        .satisfies(left -> assertThat(left).isLessThan(ttlMax));
  }

  @Test
  void aMarkerWhoseProcessEndsExpiresWithLockAtLeastFor() throws Exception {
    lock(direct, "long", ofMinutes(59)).orElseThrow().unlock();
    assertThat(node.expiries("long#at-least"))
        .singleElement()
        .satisfies(left -> assertThat(left).isBetween(ofMinutes(57), ofMinutes(59)));

    lock(direct, "short", ofSeconds(5)).orElseThrow().unlock();
    assertThat(node.expiries("short#at-least"))
        .allSatisfy(left -> assertThat(left).isLessThan(ofSeconds(6)));
  }
}
