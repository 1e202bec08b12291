import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import leasehold.Client;
import leasehold.spring.LeaseholdLockProvider;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.EnableScheduling;

/**
 * An application whose profile chooses the lock provider. Each line of its input is one tick of a
 * job: {@code NAME EPOCH_MS WORK_MS AT_LEAST_MS}. The ticks take the same way as those of {@code
 * Scheduled} and {@code SchedulerLock}, whose times could not be given from outside. The ticks
 * {@code a@1} and {@code a@2} have the same lock, {@code a}. A fifth word, {@code FIXED_DELAY_MS},
 * makes the job a poller, which numbers its ticks itself.
 */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableScheduling
public class Application {
  /** It outlasts the trial, so a missed release cannot go unnoticed. */
  private static final Duration AT_MOST = Duration.ofHours(1);

  private final List<Future<?>> ticks = new CopyOnWriteArrayList<>();

  @Bean
  @Profile("leasehold")
  LockProvider leaseholdProvider(Client client) {
    return new LeaseholdLockProvider(client, "jobs/");
  }

  @Bean
  @Profile("jdbc")
  LockProvider jdbcProvider(DataSource source) {
    return new JdbcTemplateLockProvider(
        JdbcTemplateLockProvider.Configuration.builder()
            .withJdbcTemplate(new JdbcTemplate(source))
            .usingDbTime()
            .build());
  }

  /** Spring does the same for annotated methods. */
  @EventListener(ContextClosedEvent.class)
  void cancelTicks() {
    ticks.forEach(tick -> tick.cancel(false));
  }

  public static void main(String[] arguments) throws IOException {
    ApplicationContext context = SpringApplication.run(Application.class, arguments);
    Application application = context.getBean(Application.class);
    TaskScheduler scheduler = context.getBean(TaskScheduler.class);
    LockProvider provider = context.getBean(LockProvider.class);
    report("ready", "application");
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      String[] words = line.split(" ");
      Instant time = Instant.ofEpochMilli(Long.parseLong(words[1]));
      long workMs = Long.parseLong(words[2]);
      Duration atLeast = Duration.ofMillis(Long.parseLong(words[3]));
      boolean isPoller = words.length > 4;
      if (isPoller) {
        Duration delay = Duration.ofMillis(Long.parseLong(words[4]));
        var polls = new AtomicInteger();
        Runnable poll =
            () -> tick(provider, words[0] + "@" + polls.incrementAndGet(), workMs, atLeast);
        application.ticks.add(scheduler.scheduleWithFixedDelay(poll, time, delay));
      } else {
        Runnable tick = () -> tick(provider, words[0], workMs, atLeast);
        application.ticks.add(scheduler.schedule(tick, time));
      }
    }
    // The trial has ended.
    System.exit(0);
  }

  private static void tick(LockProvider provider, String name, long workMs, Duration atLeast) {
    String lock = name.split("@")[0];
    var configuration = new LockConfiguration(Instant.now(), lock, AT_MOST, atLeast);
    Runnable job = () -> work(name, workMs);
    try {
      new DefaultLockingTaskExecutor(provider).executeWithLock(job, configuration);
    } finally {
      report("returned", name);
    }
  }

  private static void work(String name, long workMs) {
    report("ran", name);
    try {
      Thread.sleep(workMs);
    } catch (InterruptedException shutdown) {
      Thread.currentThread().interrupt();
    }
  }

  private static void report(String event, String name) {
    System.out.println("trial " + event + " " + name + " " + System.currentTimeMillis());
  }
}
