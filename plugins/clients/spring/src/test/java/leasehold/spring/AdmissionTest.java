package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import leasehold.FakeService;
import org.junit.jupiter.api.Test;

class AdmissionTest {
  private final FakeService fake = new FakeService();
  private final Markers markers = new Markers(fake.client());

  private boolean admit(Duration atLeast, Duration delay) throws InterruptedException {
    return new Admission(markers, "a", atLeast, System.nanoTime() - delay.toNanos()).admit();
  }

  @Test
  void ofTwoDelayedInstancesOneRuns() throws InterruptedException {
    assertThat(admit(ofSeconds(5), ofSeconds(7))).isTrue();
    assertThat(admit(ofSeconds(5), ofSeconds(7))).isFalse();
  }

  @Test
  void anInstanceThatIsOnTimeIgnoresTheLastRun() throws InterruptedException {
    assertThat(admit(ofSeconds(59), ZERO)).isTrue();
    assertThat(admit(ofSeconds(59), ZERO)).isTrue();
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
