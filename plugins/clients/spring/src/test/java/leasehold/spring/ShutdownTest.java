package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.logging.LogManager;
import leasehold.Client;
import leasehold.FakeService;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** The context closes in each phase of a job. No provider here is a bean, like a wrapped one. */
class ShutdownTest {
  private static final Duration LONG = ofHours(1);

  private final FakeService fake = new FakeService();
  private final Client client = fake.client();
  private final ApplicationContextRunner starter =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class));
  private final ApplicationContextRunner withFake = starter.withBean(Client.class, () -> client);

  private static LockConfiguration job(Duration atLeast) {
    return new LockConfiguration(Instant.now(), "a", LONG, atLeast);
  }

  private static SimpleLock lock(Client client, Duration atLeast) {
    return new LeaseholdLockProvider(client, "").lock(job(atLeast)).orElseThrow();
  }

  /** Closes the context under a job that goes on only when the closing client interrupts it. */
  private void closeDuringAJob(Runnable restOfJob) {
    var running = new CompletableFuture<Void>();
    Runnable work =
        () -> {
          JobLock.current().interruptOnLoss();
          running.complete(null);
          assertThatThrownBy(new CountDownLatch(1)::await).isInstanceOf(InterruptedException.class);
          restOfJob.run();
        };
    var executor = new DefaultLockingTaskExecutor(new LeaseholdLockProvider(client, ""));
    var ended = CompletableFuture.runAsync(() -> executor.executeWithLock(work, job(ofMinutes(5))));
    running.join();
    withFake.run(context -> {});
    ended.join();
  }

  @Test
  void aJobThatTheShutdownEndsReleasesItsLock() {
    closeDuringAJob(() -> {});
    assertThat(fake.held()).isEmpty();
  }

  @Test
  void aJobWhoseExtensionTheShutdownRefusesReleasesItsLock() {
    closeDuringAJob(
        () ->
            assertThatThrownBy(() -> LockExtender.extendActiveLock(LONG, ZERO))
                .isInstanceOf(LockException.class));
    assertThat(fake.held()).isEmpty();
  }

  /** This is what happens with virtual threads, for which Spring does not wait. */
  @Test
  @ExtendWith(OutputCaptureExtension.class)
  @FullTierOnly
  void theApplicationsLogNamesAJobThatOutlastsTheShutdown(@TempDir Path data, CapturedOutput log)
      throws IOException {
    var lock = new CompletableFuture<SimpleLock>();
    try (Node node = Node.start(data)) {
      starter
          .withPropertyValues("leasehold.servers=" + node.url())
          .run(
              context -> {
                lock.complete(lock(context.getBean(Client.class), ZERO));
                // The JVM does this when it begins to exit.
                LogManager.getLogManager().reset();
              });
      lock.join().unlock();
    } finally {
      LogManager.getLogManager().readConfiguration();
    }
    assertThat(log.getErr())
        .containsPattern("WARN leasehold - .*the job of the lock \"a\" is still running")
        .contains("spring.task.scheduling.shutdown.await-termination")
        .containsPattern("WARN leasehold - .*the lock \"a\" is lost: the client is closed");
  }
}
