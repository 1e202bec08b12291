package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofDays;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Logger;
import leasehold.DeniedException;
import leasehold.FakeService;
import leasehold.LockLostException;
import leasehold.UnavailableException;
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
  void anInterruptedJobLeavesItsMarker() {
    SimpleLock lock = lock("a", LONG, LONG);
    Thread.currentThread().interrupt();
    lock.unlock();
    assertThat(Thread.interrupted()).isTrue();
    assertThat(fake.held()).containsExactly("jobs/a#at-least");
  }

  @Test
  void lockAtLeastForCountsFromTheGrantAlsoAfterALongOutage() {
    Instant tick = Instant.now().minus(LONG.multipliedBy(2));
    LockConfiguration configuration = new LockConfiguration(tick, "a", LONG, LONG);
    provider.lock(configuration).orElseThrow().unlock();
    assertThat(provider.lock(configuration)).isEmpty();
  }

  @Test
  void anOutageAtTheMarkerIsAnErrorAndHoldsNothing() {
    fake.refuse("jobs/a#at-least", new UnavailableException("down"));
    assertThatThrownBy(() -> lock("a", LONG, ZERO)).hasCauseInstanceOf(UnavailableException.class);
    assertThat(fake.held()).isEmpty();
  }

  @Test
  void theLockStaysUntilTheMarkerCanBeSet() throws InterruptedException {
    SimpleLock lock = lock("a", LONG, LONG);
    fake.refuse("jobs/a#at-least", new UnavailableException("down"));
    lock.unlock();
    assertThat(fake.held()).containsExactly("jobs/a");

    fake.allow("jobs/a#at-least");
    fake.client().lock("jobs/a").waitUpTo(LONG).acquire().close();
    assertThat(fake.held()).containsExactly("jobs/a#at-least");
  }

  @Test
  void theLockStaysNoLongerThanLockAtLeastForIfTheMarkerIsDenied() throws InterruptedException {
    SimpleLock lock = lock("a", LONG, ofMillis(200));
    fake.refuse("jobs/a#at-least", new DeniedException("no"));
    lock.unlock();
    fake.client().lock("jobs/a").waitUpTo(LONG).acquire().close();
    assertThat(fake.held()).isEmpty();
  }

  @Test
  void anExtensionCanShortenLockAtLeastFor() {
    lock("a", LONG, LONG).extend(LONG, ZERO).orElseThrow().unlock();
    assertThat(fake.held()).isEmpty();
  }

  @Test
  void aJobRunsAlthoughTheMarkerForDelayedInstancesIsDenied() {
    fake.refuse("jobs/a#just-ran", new DeniedException("no"));
    lock("a", LONG, ofSeconds(59));
    assertThat(fake.held()).containsExactly("jobs/a");
  }

  @Test
  void aJobDoesNotBeginIfItsLockWasLostWhileAMarkerWasAskedFor() {
    fake.refuse("jobs/a#just-ran", new DeniedException("no"));
    Logger log = Logger.getLogger("leasehold");
    // The warning of that failure is the last thing that happens before the job would begin.
    log.setFilter(
        line -> {
          if (line.getMessage().contains("a delayed instance may repeat")) {
            fake.lose("jobs/a");
          }
          return true;
        });
    try {
      assertThatThrownBy(() -> lock("a", LONG, ofSeconds(59)))
          .hasCauseInstanceOf(LockLostException.class);
    } finally {
      log.setFilter(null);
    }
  }

  @Test
  void eachJobWhoseLockAtLeastForExceedsADayGetsOneWarning() {
    Duration week = ofDays(7);
    List<String> lines = new ArrayList<>();
    Thread test = Thread.currentThread();
    Logger log = Logger.getLogger("leasehold");
    log.setFilter(
        line ->
            Thread.currentThread() != test || lines.add(line.getLevel() + " " + line.getMessage()));
    try {
      lock("daily", week, ofDays(1)).unlock();
      lock("weekly", week, ofDays(6)).unlock();
      fake.lose("jobs/weekly#at-least");
      lock("weekly", week, ofDays(6)).unlock();
      lock("extended", week, ZERO).extend(week, ofDays(2)).orElseThrow().unlock();
    } finally {
      log.setFilter(null);
    }
    assertThat(lines)
        .filteredOn(line -> line.contains("lockAtLeastFor of"))
        .satisfiesExactly(
            line -> assertThat(line).contains("WARNING", "\"jobs/weekly\"", "PT144H", "PT24H"),
            line -> assertThat(line).contains("WARNING", "\"jobs/extended\"", "PT48H"));
  }

  @Test
  void aJobCannotBeNamedLikeAMarker() {
    assertThatThrownBy(() -> lock("a#at-least", LONG, ZERO)).hasMessageContaining("reserved");
    assertThatThrownBy(() -> lock("a#just-ran", LONG, ZERO)).hasMessageContaining("reserved");
  }
}
