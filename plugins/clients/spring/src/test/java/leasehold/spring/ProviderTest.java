package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofNanos;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import leasehold.DeniedException;
import leasehold.FakeService;
import leasehold.LockLostException;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Each test has a thread of its own, and so begins without a current lock. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ProviderTest {
  private static final Duration LONG = ofHours(1);
  private final FakeService fake = new FakeService();
  private final LockProvider provider = new LeaseholdLockProvider(fake.client(), "jobs/");

  private SimpleLock lock(String name, Duration atMost, Duration atLeast) {
    return provider.lock(new LockConfiguration(Instant.now(), name, atMost, atLeast)).orElseThrow();
  }

  @Test
  void theCurrentLockIsTheInnermost() {
    SimpleLock outer = lock("outer", LONG, ZERO);
    SimpleLock inner = lock("inner", LONG, ZERO);
    assertThat(JobLock.current().resource()).isEqualTo("jobs/inner");
    inner.unlock();
    assertThat(JobLock.current().resource()).isEqualTo("jobs/outer");
    CompletableFuture.runAsync(outer::unlock).join();
    assertThatThrownBy(JobLock::current).hasMessageContaining("@SchedulerLock");
  }

  @Test
  void theHeadersOfAJobCarryItsToken() {
    lock("a", LONG, ZERO);
    JobLock job = JobLock.current();
    assertThat(job.headers()).containsEntry("Fencing-Token", Long.toString(job.token()));
  }

  @Test
  void aLossInterruptsTheJobAndRefusesAnExtension() {
    SimpleLock lock = lock("a", LONG, ZERO);
    JobLock job = JobLock.current();
    job.interruptOnLoss();
    CompletableFuture.runAsync(() -> fake.lose("jobs/a"));
    assertThatThrownBy(new CountDownLatch(1)::await).isInstanceOf(InterruptedException.class);
    assertThatThrownBy(job::check).isInstanceOf(LockLostException.class);
    assertThat(lock.extend(LONG, ZERO)).isEmpty();
    assertThatThrownBy(JobLock::current).isInstanceOf(IllegalStateException.class);
  }

  @Test
  void aJobLearnsThatItsTimeIsOver() throws Exception {
    SimpleLock lock = lock("a", ofMillis(20), ZERO);
    var loss = new CompletableFuture<LockLostException>();
    JobLock.current().onLost(loss::complete);
    assertThat(loss.get()).hasMessageContaining("lockAtMostFor");
    assertThatThrownBy(JobLock.current()::check).hasMessageContaining("lockAtMostFor");
    lock.unlock();
  }

  @Test
  void anInterruptedJobReleasesItsLock() {
    SimpleLock lock = lock("a", LONG, LONG);
    Thread.currentThread().interrupt();
    lock.unlock();
    assertThat(Thread.interrupted()).isTrue();
    assertThat(fake.held()).isEmpty();
  }

  @Test
  void lockAtLeastForCountsFromTheGrantAlsoAfterALongOutage() {
    Instant tick = Instant.now().minus(LONG.multipliedBy(2));
    LockConfiguration configuration = new LockConfiguration(tick, "a", LONG, LONG);
    provider.lock(configuration).orElseThrow().unlock();
    assertThat(provider.lock(configuration)).isEmpty();
  }

  @Test
  void anExtensionCanShortenLockAtLeastFor() {
    lock("a", LONG, LONG).extend(LONG, ZERO).orElseThrow().unlock();
    lock("a", LONG, LONG).unlock();
  }

  @Test
  void aDelayedTickRunsIfItMayNotProbeTheSecondMarker() {
    fake.refuse("jobs/a#just-ran", new DeniedException("outside the scope"));
    // Every request is late for so short a time.
    lock("a", LONG, ofNanos(1)).unlock();
  }

  @Test
  void aJobCannotBeNamedLikeAMarker() {
    assertThatThrownBy(() -> lock("a#just-ran", LONG, ZERO)).hasMessageContaining("reserved");
    assertThatThrownBy(() -> lock("a#at-least", LONG, ZERO)).hasMessageContaining("reserved");
  }
}
