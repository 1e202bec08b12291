package leasehold.spring;

import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;

/**
 * Reports the result of a {@link Probe} to the health endpoint of Spring Boot 3. Boot 4 has its
 * health classes in another package, so {@link Boot4Indicator} is a separate class.
 */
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
