package leasehold.spring;

import java.io.File;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import leasehold.Client;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import org.springframework.aop.Advisor;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;
import org.springframework.util.function.SingletonSupplier;

/**
 * Makes a {@link Client} bean from the properties under {@code leasehold.}, unless the application
 * has its own. Its other beans serve ShedLock jobs: their outcomes, their alerts and the shutdown.
 */
@AutoConfiguration
@EnableConfigurationProperties(LeaseholdProperties.class)
public class LeaseholdAutoConfiguration {
  static final String CLIENT_BEAN = "leaseholdClient";

  @Bean
  static Shutdown leaseholdShutdown() {
    ExitLog.install();
    return new Shutdown();
  }

  /** Applies if the application has {@code @EnableSchedulerLock}. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(ExtendedLockConfigurationExtractor.class)
  @ConditionalOnBean(ExtendedLockConfigurationExtractor.class)
  static class Outcomes {
    /** ShedLock's proxy creator takes only advisors with this role. */
    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor leaseholdOutcomeAdvisor(
        ObjectProvider<ExtendedLockConfigurationExtractor> extractor) {
      return OutcomeAdvisor.create(SingletonSupplier.of(extractor::getObject));
    }
  }

  /** Gives the jobs their alerts, also if they use a client of the application's own. */
  @Bean
  SmartInitializingSingleton leaseholdJobAlerts(
      LeaseholdProperties properties, ObjectProvider<Client> clients) {
    var alerts = new Alerts(Objects.requireNonNullElse(properties.jobs(), Map.of()));
    return () -> clients.forEach(client -> Jobs.of(client).setAlerts(alerts));
  }

  /**
   * The bean has no destroy method, because {@link Shutdown} closes the client. That happens after
   * the beans that depend on the client are destroyed, so those can still release their locks.
   */
  @Bean(name = CLIENT_BEAN, destroyMethod = "")
  @ConditionalOnMissingBean
  Client leaseholdClient(LeaseholdProperties properties, Environment environment) {
    UnknownProperties.report(environment, properties);
    Client.Builder builder = Client.builder();
    if (properties.servers() != null) {
      builder.servers(properties.servers().toArray(String[]::new));
    }
    Optional.ofNullable(properties.clientId()).ifPresent(builder::clientId);
    Optional.ofNullable(properties.proxy()).ifPresent(builder::proxy);
    Optional.ofNullable(properties.timeout()).ifPresent(builder::timeout);
    Optional.ofNullable(properties.caFile()).map(File::toPath).ifPresent(builder::caFile);
    Optional.ofNullable(properties.credentialFile())
        .map(File::toPath)
        .ifPresent(builder::credentialFile);
    Optional.ofNullable(properties.credential()).ifPresent(builder::credential);
    Optional.ofNullable(properties.requestHeaders()).ifPresent(builder::headers);
    Optional.ofNullable(properties.combine()).ifPresent(builder::combine);
    return builder.build();
  }
}
