package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import leasehold.Client;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Two instances on a real node, one of them behind a link that fails. */
class OutageTest {
  private static final Duration LONG = ofHours(1);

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
    var configuration = new LockConfiguration(Instant.now(), name, LONG, atLeast);
    return new LeaseholdLockProvider(client, "").lock(configuration);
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
    assertThat(node.outcomes("starting")).isEmpty();
  }

  @Test
  void aDelayedInstanceDoesNotRepeatTheTickOfAnother() throws Exception {
    Duration atLeast = ofSeconds(1);
    CompletableFuture<Void> refused = link.set(Link.State.DOWN);
    var delayed = CompletableFuture.supplyAsync(() -> lock(linked, "a", atLeast));
    refused.get();

    lock(direct, "a", atLeast).orElseThrow().unlock();
    // No event marks the end of the at-least time.
    Thread.sleep(atLeast);
    link.set(Link.State.UP);
    assertThat(delayed.get()).isEmpty();
    lock(linked, "a", atLeast).orElseThrow().unlock();
  }
}
