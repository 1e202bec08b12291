package leasehold.spring;

import leasehold.Client;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds a health indicator if the application has Actuator, and meters if it has Micrometer. */
@AutoConfiguration(after = LeaseholdAutoConfiguration.class)
public class LeaseholdMonitoringAutoConfiguration {
  /** The bean's name, from which Boot derives the name of the health component, "leasehold". */
  private static final String INDICATOR = "leaseholdHealthIndicator";

  /**
   * Boot gives a bean of this name the same component name. If the application has such a bean, the
   * starter adds no indicator, because the two would clash.
   */
  private static final String CONTRIBUTOR = "leaseholdHealthContributor";

  /**
   * Does what Boot's {@code ConditionalOnEnabledHealthIndicator} does. That annotation cannot be
   * used, because Boot 3 and Boot 4 have it in different packages.
   */
  private static final String IS_ENABLED =
      "'${management.health.leasehold.enabled:${management.health.defaults.enabled:true}}'"
          + ".equalsIgnoreCase('true')";

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
  @ConditionalOnExpression(IS_ENABLED)
  static class Boot3Health {
    @Bean(INDICATOR)
    @ConditionalOnSingleCandidate(Client.class)
    @ConditionalOnMissingBean(name = {INDICATOR, CONTRIBUTOR})
    Boot3Indicator indicator(Client client) {
      return new Boot3Indicator(new Probe(client));
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
  @ConditionalOnExpression(IS_ENABLED)
  static class Boot4Health {
    @Bean(INDICATOR)
    @ConditionalOnSingleCandidate(Client.class)
    @ConditionalOnMissingBean(name = {INDICATOR, CONTRIBUTOR})
    Boot4Indicator indicator(Client client) {
      return new Boot4Indicator(new Probe(client));
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "io.micrometer.core.instrument.binder.MeterBinder")
  static class Meters {
    @Bean
    JobMeters leaseholdJobMeters(ObjectProvider<Client> clients) {
      return new JobMeters(clients.stream().toList());
    }
  }
}
