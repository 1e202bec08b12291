package leasehold.spring;

import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;

/** The health indicator for the classes of Boot 3. */
record Boot3Indicator(Probe probe) implements HealthIndicator {
  @Override
  public Health health() {
    return probe
        .findProblem()
        .map(problem -> Health.down().withDetail("error", problem))
        .orElseGet(Health::up)
        .build();
  }
}
