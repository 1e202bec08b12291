package leasehold.spring;

import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/** The health indicator for the classes of Boot 4. */
record Boot4Indicator(Probe probe) implements HealthIndicator {
  @Override
  public Health health() {
    return probe
        .findProblem()
        .map(problem -> Health.down().withDetail("error", problem))
        .orElseGet(Health::up)
        .build();
  }
}
