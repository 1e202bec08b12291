import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Optional;
import leasehold.Client;
import leasehold.spring.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.springframework.boot.Banner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.actuate.health.Status;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Configuration;

/**
 * An application written against the Spring Boot starter of release 0.5.0. Never edit it: if it
 * does not compile or run, the starter has broken its users.
 *
 * <p>It uses what that release added. {@code clients-0.4.0} uses the rest.
 */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class SpringMain {
  private static final Duration HOUR = Duration.ofHours(1);
  private static final String INDICATOR = "leaseholdHealthIndicator";
  private static final int PROBES_MAX = 60;

  public static void main(String[] arguments) throws Exception {
    try (ConfigurableApplicationContext context = start()) {
      // Actuator does this in an application that exports its meters.
      MeterRegistry registry = new SimpleMeterRegistry();
      context.getBeanProvider(MeterBinder.class).forEach(binder -> binder.bindTo(registry));

      Client client = context.getBean(Client.class);
      LockProvider provider = new LeaseholdLockProvider(client, "spring/");
      meters(provider, registry);
      markOfARecentRun(provider, client);
      health(context.getBean(INDICATOR, HealthIndicator.class));
    }
    try (ConfigurableApplicationContext context =
        start("--management.health.leasehold.enabled=false")) {
      expect(context.containsBean(INDICATOR), false);
    }
    System.out.println("done");
  }

  private static ConfigurableApplicationContext start(String... settings) {
    SpringApplication application = new SpringApplication(SpringMain.class);
    application.setBannerMode(Banner.Mode.OFF);
    return application.run(settings);
  }

  private static void meters(LockProvider provider, MeterRegistry registry) {
    SimpleLock lock = provider.lock(job("export", Duration.ZERO)).orElseThrow();
    expect(provider.lock(job("export", Duration.ZERO)), Optional.empty());
    lock.unlock();

    expect(count(registry, "leasehold.job.attempts", "outcome", "acquired"), 1L);
    expect(count(registry, "leasehold.job.attempts", "outcome", "skipped"), 1L);
    expect(count(registry, "leasehold.job.runs"), 1L);
    expect(registry.get("leasehold.job.losses").counter().count(), 0.0);
  }

  private static long count(MeterRegistry registry, String timer, String... tags) {
    return registry.get(timer).tag("lock", "spring/export").tags(tags).timer().count();
  }

  /** Instances with the starter of 0.5.0 look for this name. */
  private static void markOfARecentRun(LockProvider provider, Client client) throws Exception {
    provider.lock(job("report", Duration.ofSeconds(50))).orElseThrow().unlock();
    expect(client.lock("spring/report#just-ran").tryAcquire(), Optional.empty());
  }

  /** A probe waits for only a second, which a busy machine can miss. */
  private static void health(HealthIndicator indicator) {
    for (int probe = 0; probe < PROBES_MAX; probe++) {
      if (indicator.health().getStatus().equals(Status.UP)) {
        return;
      }
    }
    throw new AssertionError("the service is not up: " + indicator.health());
  }

  private static LockConfiguration job(String name, Duration atLeast) {
    return new LockConfiguration(Instant.now(), name, HOUR, atLeast);
  }

  private static void expect(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
