package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.logging.Logger;
import leasehold.DeniedException;
import leasehold.FakeService;
import leasehold.UnavailableException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The dates of the ticks are far from this machine's clock, which must not matter. */
class AdmissionTest {
  /** No pause of a test turns this into a delay. */
  private static final Duration ON_TIME = ofHours(-1);

  private static final Duration AT_LEAST = ofSeconds(5);

  private final FakeService fake = new FakeService();
  private final Markers markers = new Markers(fake.client());

  private static Tick tick(long second, Duration delay) {
    return new Tick(Instant.ofEpochSecond(second), System.nanoTime() - delay.toNanos());
  }

  private Admission at(long second, Duration delay) {
    return new Admission(markers, "a", AT_LEAST, tick(second, delay));
  }

  private boolean admit(Duration atLeast, Duration delay) throws InterruptedException {
    return new Admission(markers, "a", atLeast, tick(0, delay)).admit();
  }

  private void setJustRan(Map<String, String> metadata) throws InterruptedException {
    fake.client().lock("a#just-ran").shared().metadata(metadata).acquire();
  }

  private static List<String> logOfSkip(Admission admission) throws InterruptedException {
    assertThat(admission.admit()).isFalse();
    List<String> lines = new ArrayList<>();
    Thread test = Thread.currentThread();
    Logger log = Logger.getLogger("leasehold");
    log.setFilter(
        line ->
            Thread.currentThread() != test || lines.add(line.getLevel() + " " + line.getMessage()));
    try {
      admission.logSkip();
    } finally {
      log.setFilter(null);
    }
    return lines;
  }

  @ParameterizedTest
  @ValueSource(ints = {1, 3, 24, 40})
  void ofTwoDelayedInstancesOneRunsEachTick(int delaySeconds) throws InterruptedException {
    Duration delay = ofSeconds(delaySeconds);
    long period = AT_LEAST.toSeconds() + delaySeconds + 1;
    assertThat(at(0, ON_TIME).admit()).isTrue();
    for (long second : List.of(period, 2 * period)) {
      assertThat(at(second, delay).admit()).isTrue();
      assertThat(at(second, delay).admit()).isFalse();
    }
  }

  /** The last two are the same tick on a scheduler that fires late. */
  @ParameterizedTest
  @ValueSource(ints = {0, 29, 31, 34})
  void aRunCoversTheTicksUpToItsLockAtLeastFor(int second) throws InterruptedException {
    assertThat(at(30, ofSeconds(7)).admit()).isTrue();
    assertThat(logOfSkip(at(second, ofSeconds(7))))
        .singleElement()
        .asString()
        .contains("INFO", "\"a\"", "ms late", "skipped");
  }

  @Test
  void aMarkerWithoutADateMayBeOfThisTick() throws InterruptedException {
    assertThat(at(0, ON_TIME).admit()).isTrue();
    setJustRan(Map.of());
    assertThat(logOfSkip(at(30, ofSeconds(3))))
        .singleElement()
        .asString()
        .contains("WARNING", "\"a\"", "ms late", "cannot tell");
  }

  @Test
  void oneRunWithADateEndsTheDoubt() throws InterruptedException {
    setJustRan(Map.of());
    assertThat(at(0, ON_TIME).admit()).isTrue();
    assertThat(at(30, ofSeconds(3)).admit()).isTrue();
  }

  @ParameterizedTest
  @ValueSource(strings = {"noon", "2999-01-01T00:00:00Z"})
  void aWrongDateCountsAsNone(String date) throws InterruptedException {
    setJustRan(Map.of("tick", date));
    assertThat(admit(AT_LEAST, ofSeconds(3))).isFalse();
    assertThat(admit(ofSeconds(59), ofSeconds(3))).isTrue();
  }

  @Test
  void onlyADelayedTickThatNobodyHasRunIsOverdue() throws InterruptedException {
    assertThat(at(0, ON_TIME).admit()).isTrue();
    assertThat(at(30, ofSeconds(3)).isOverdue()).isTrue();
    assertThat(at(30, ON_TIME).isOverdue()).isFalse();
    assertThat(at(0, ofSeconds(3)).isOverdue()).isFalse();
  }

  @Test
  void aDelayedInstanceDoesNotRepeatARunWhoseMarkerWasDenied() throws InterruptedException {
    assertThat(at(0, ON_TIME).admit()).isTrue();
    fake.refuse("a#just-ran", new DeniedException("no"));
    assertThat(at(30, ON_TIME).admit()).isTrue();
    assertThatThrownBy(at(30, ofSeconds(7))::admit).isInstanceOf(DeniedException.class);
  }

  @Test
  void noRunGoesUnrecordedInAnOutage() {
    fake.refuse("a#just-ran", new UnavailableException("down"));
    assertThatThrownBy(at(0, ON_TIME)::admit).isInstanceOf(UnavailableException.class);
  }

  @Test
  void anInstanceThatIsOnTimeIgnoresTheLastRun() throws InterruptedException {
    assertThat(at(0, ON_TIME).admit()).isTrue();
    assertThat(at(0, ON_TIME).admit()).isTrue();
  }

  @Test
  void aDelayThatNoMarkerCoversIsAnError() {
    assertThatThrownBy(() -> admit(ofSeconds(5), ofSeconds(30))).hasMessageContaining("too late");
    assertThatThrownBy(() -> admit(ofHours(1), ofMinutes(30))).hasMessageContaining("too late");
  }

  @Test
  void aLongLockAtLeastForOrNoneNeedsNoFurtherMarker() throws InterruptedException {
    assertThat(admit(ofHours(1), ofMinutes(5))).isTrue();
    assertThat(admit(ZERO, ofMinutes(5))).isTrue();
    assertThat(fake.held()).isEmpty();
  }
}
