package leasehold.spring;

import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/**
 * Reports the result of a {@link Probe} to the health endpoint of Spring Boot 4. Boot 3 has its
 * health classes in another package, so {@link Boot3Indicator} is a separate class.
 */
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
