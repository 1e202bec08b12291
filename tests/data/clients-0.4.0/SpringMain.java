import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import leasehold.Client;
import leasehold.FakeService;
import leasehold.spring.JobLock;
import leasehold.spring.LeaseholdLockProvider;
import leasehold.spring.LeaseholdProperties;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.Banner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/**
 * An application written against the Spring Boot starter of release 0.4.0. Never edit it: if it
 * does not compile or run, the starter has broken its users.
 */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableSchedulerLock(defaultLockAtMostFor = "1h")
public class SpringMain {
  private static final Duration HOUR = Duration.ofHours(1);

  /** The job, which ShedLock guards through its bean. */
  public static class Reports {
    /** Gives null if the run is skipped. */
    @SchedulerLock(name = "report", lockAtLeastFor = "10m")
    public String report() {
      JobLock lock = JobLock.current();
      lock.check();
      expect(lock.headers().get("Fencing-Token"), Long.toString(lock.token()));
      return lock.resource();
    }
  }

  @Bean
  LockProvider lockProvider(Client client) {
    return new LeaseholdLockProvider(client, "spring/");
  }

  @Bean
  Reports reports() {
    return new Reports();
  }

  public static void main(String[] arguments) throws Exception {
    String server = System.getenv("LEASEHOLD_SERVER");
    String secretFile = System.getenv("LEASEHOLD_CREDENTIAL_FILE");
    String caFile = System.getenv("LEASEHOLD_SERVER_CA");
    String secret = Files.readString(Path.of(secretFile)).strip();
    String[] settings = {
      "--leasehold.servers=" + server,
      "--leasehold.client-id=billing",
      "--leasehold.credential=" + secret,
      "--leasehold.credential-file=" + secretFile,
      "--leasehold.ca-file=" + caFile,
      "--leasehold.proxy=",
      "--leasehold.timeout=1h",
    };
    SpringApplication application = new SpringApplication(SpringMain.class);
    application.setBannerMode(Banner.Mode.OFF);
    try (ConfigurableApplicationContext context = application.run(settings)) {
      LeaseholdProperties properties = context.getBean(LeaseholdProperties.class);
      expect(properties.servers(), List.of(server));
      expect(properties.clientId(), "billing");
      expect(properties.credential(), secret);
      expect(properties.credentialFile().getPath(), secretFile);
      expect(properties.caFile().getPath(), caFile);
      expect(properties.proxy(), "");
      expect(properties.timeout(), HOUR);

      scheduledJob(context.getBean(Reports.class));
      extension(context.getBean(Client.class));
    }
    loss();
    System.out.println("done");
  }

  private static void scheduledJob(Reports reports) {
    expect(reports.report(), "spring/report");
    expect(reports.report(), null);
  }

  private static void extension(Client client) throws InterruptedException {
    ExtensibleLockProvider provider = new LeaseholdLockProvider(client, "spring/");
    SimpleLock lock = provider.lock(job("export")).orElseThrow();
    long token = JobLock.current().token();
    expect(client.leader("spring/export").orElseThrow().clientId(), "billing");
    expect(provider.lock(job("export")), Optional.empty());

    SimpleLock extended = lock.extend(HOUR, Duration.ZERO).orElseThrow();
    expect(JobLock.current().token(), token);
    extended.unlock();
    provider.lock(job("export")).orElseThrow().unlock();
  }

  private static void loss() throws InterruptedException {
    FakeService fake = new FakeService();
    new LeaseholdLockProvider(fake.client(), "spring/").lock(job("export")).orElseThrow();
    CountDownLatch told = new CountDownLatch(1);
    JobLock.current().onLost(why -> told.countDown());
    JobLock.current().interruptOnLoss();
    try {
      fake.lose("spring/export");
      Thread.sleep(Duration.ofMinutes(1).toMillis());
      throw new AssertionError("the job was not interrupted");
    } catch (InterruptedException expected) {
      told.await();
    }
  }

  private static LockConfiguration job(String name) {
    return new LockConfiguration(Instant.now(), name, HOUR, Duration.ZERO);
  }

  private static void expect(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
