package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofDays;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import leasehold.Client;
import leasehold.Leader;
import leasehold.UnavailableException;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** A Boot application on a real node. */
class ApplicationTest {
  @SpringBootConfiguration
  @EnableAutoConfiguration
  @EnableScheduling
  @EnableSchedulerLock(defaultLockAtMostFor = "10m")
  @Import(Report.class)
  static class Application {
    @Bean
    LockProvider lockProvider(Client client) {
      return new LeaseholdLockProvider(client, "billing/");
    }
  }

  /** A job that runs until the shutdown has begun. */
  static class Report {
    private final CompletableFuture<Long> token = new CompletableFuture<>();
    private final CompletableFuture<Void> closing = new CompletableFuture<>();

    @Scheduled(fixedDelayString = "PT1H")
    @SchedulerLock(name = "report", lockAtMostFor = "7d", lockAtLeastFor = "6d")
    public void run() {
      JobLock lock = JobLock.current();
      lock.check();
      token.complete(lock.token());
      closing.join();
    }

    @EventListener(ContextClosedEvent.class)
    public void finish() {
      closing.complete(null);
    }

    public CompletableFuture<Long> token() {
      return token;
    }
  }

  private Node node;
  private Client observer;

  @BeforeEach
  void startNode(@TempDir Path data) throws IOException {
    node = Node.start(data);
    observer = node.client();
  }

  @AfterEach
  void stopNode() {
    observer.close();
    node.close();
  }

  private ConfigurableApplicationContext start(String setting) {
    String servers = "--leasehold.servers=" + node.url();
    return SpringApplication.run(Application.class, servers, setting);
  }

  @Test
  void aJobHasItsTokenAndIsNotRepeatedAfterARestart() throws Exception {
    Client client;
    try (var first = start("--leasehold.client-id=first")) {
      client = first.getBean(Client.class);
      long token = first.getBean(Report.class).token().get();
      Leader holder = observer.leader("billing/report").orElseThrow();
      assertThat(holder.token()).isEqualTo(token);
      assertThat(holder.clientId()).isEqualTo("first");
    }
    assertThat(observer.leader("billing/report")).isEmpty();
    assertThat(node.outcomes("billing/report")).containsExactly("succeeded");
    assertThat(node.fieldOfJob("billing/report", "at_least_ms")).containsExactly("518400000");
    assertThatThrownBy(client.lock("late")::acquire).isInstanceOf(UnavailableException.class);

    Report report;
    try (var second = start("--leasehold.client-id=second")) {
      report = second.getBean(Report.class);
      report.finish();
      report.run();
    }
    assertThat(report.token()).isNotDone();
  }

  @Test
  void anOutageIsAnErrorOfTheJobAndNotOfTheStart() {
    node.close();
    try (var application = start("--leasehold.timeout=200ms")) {
      assertThatThrownBy(application.getBean(Report.class)::run)
          .isInstanceOf(LockException.class)
          .hasMessageContaining("billing/report")
          .hasCauseInstanceOf(UnavailableException.class);
    }
  }

  @Test
  void theServiceTakesUsualNamesAndATimeBeyondItsLongestTtl() throws InterruptedException {
    LockProvider provider = new LeaseholdLockProvider(observer, "billing/");
    for (String name : List.of("com.acme.Jobs$Inner#run()", "Tägliche Läufe: 100%", "/a//../b")) {
      var configuration = new LockConfiguration(Instant.now(), name, ofDays(7), ZERO);
      SimpleLock lock = provider.lock(configuration).orElseThrow();
      assertThat(observer.leader("billing/" + name)).isPresent();
      lock.unlock();
    }
  }
}
