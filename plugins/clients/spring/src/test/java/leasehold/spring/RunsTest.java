package leasehold.spring;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofNanos;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import leasehold.Client;
import leasehold.Guard;
import leasehold.LockLostException;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import net.javacrumbs.shedlock.support.LockException;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.Ordered;

/** What a real node remembers of ShedLock's jobs. Each test has a prefix of its own. */
class RunsTest {
  private static final Duration LONG = ofHours(1);

  private static final Runnable THROWING =
      () -> {
        throw new IllegalStateException("the job has failed");
      };

  @EnableSchedulerLock(defaultLockAtMostFor = "1h")
  static class ShedLockInside {}

  @EnableSchedulerLock(defaultLockAtMostFor = "1h", order = Ordered.HIGHEST_PRECEDENCE)
  static class ShedLockOutside {}

  static class Methods {
    @SchedulerLock(name = "a")
    public void a(Runnable work) {
      work.run();
    }

    @SchedulerLock(name = "b")
    public void b(Runnable work) {
      work.run();
    }
  }

  private static Node node;

  private final String prefix = UUID.randomUUID() + "/";
  private final Client client = node.client();
  private final LockProvider provider = new LeaseholdLockProvider(client, prefix);
  private ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class))
          .withBean(Client.class, () -> client)
          .withBean(LockProvider.class, () -> provider)
          .withBean(Methods.class);

  @BeforeAll
  static void start(@TempDir Path data) throws IOException, InterruptedException {
    node = Node.start(data);
    try (Client first = node.client()) {
      first.lock("ready").acquire().close();
    }
  }

  @AfterEach
  void closeClient() {
    client.close(ZERO);
  }

  @AfterAll
  static void stop() {
    node.close();
  }

  private void with(Class<?> order, Consumer<Methods> test) {
    application
        .withUserConfiguration(order)
        .run(context -> test.accept(context.getBean(Methods.class)));
  }

  private void addAdvice(int order, MethodInterceptor advice) {
    var methods = AnnotationMatchingPointcut.forMethodAnnotation(SchedulerLock.class);
    var advisor = new DefaultPointcutAdvisor(methods, advice);
    advisor.setOrder(order);
    application =
        application.withBean(
            "ownAdvisor",
            Advisor.class,
            () -> advisor,
            bean -> bean.setRole(BeanDefinition.ROLE_INFRASTRUCTURE));
  }

  private Optional<SimpleLock> lock(String name, Duration atMost, Duration atLeast) {
    return provider.lock(new LockConfiguration(Instant.now(), name, atMost, atLeast));
  }

  private void assertOutcomes(String name, String... newestFirst) {
    assertThat(node.outcomes(prefix + name)).containsExactly(newestFirst);
  }

  @ParameterizedTest
  @ValueSource(classes = {ShedLockInside.class, ShedLockOutside.class})
  void aMethodHasFailedIfItThrowsOrIsLeftInterrupted(Class<?> order) {
    with(
        order,
        methods -> {
          methods.a(() -> {});
          assertThatThrownBy(() -> methods.a(THROWING)).hasMessage("the job has failed");
          methods.a(Thread.currentThread()::interrupt);
          assertThat(Thread.interrupted()).isTrue();
        });
    assertOutcomes("a", "failed", "failed", "succeeded");
  }

  @ParameterizedTest
  @ValueSource(classes = {ShedLockInside.class, ShedLockOutside.class})
  void anOutcomeGoesOnlyToTheMethodsOwnRun(Class<?> order) {
    with(
        order,
        methods -> {
          SimpleLock enclosing = lock("enclosing", LONG, ZERO).orElseThrow();
          methods.a(
              () -> {
                assertThatThrownBy(() -> methods.a(THROWING));
                assertThatThrownBy(() -> methods.b(THROWING));
                lock("enclosed", LONG, ZERO).orElseThrow().unlock();
              });
          enclosing.unlock();
        });
    assertOutcomes("a", "succeeded");
    assertOutcomes("b", "failed");
    assertOutcomes("enclosing", "none");
    assertOutcomes("enclosed", "none");
  }

  @ParameterizedTest
  @ValueSource(classes = {ShedLockInside.class, ShedLockOutside.class})
  void aCommitThatFailsIsAFailure(Class<?> order) {
    addAdvice(
        Ordered.LOWEST_PRECEDENCE,
        call -> {
          call.proceed();
          throw new IllegalStateException("the commit has failed");
        });
    with(order, methods -> assertThatThrownBy(() -> methods.a(() -> {})));
    assertOutcomes("a", "failed");
  }

  /** In both cases the retries happen between ShedLock's advice and ours. */
  @ParameterizedTest
  @ValueSource(classes = {ShedLockInside.class, ShedLockOutside.class})
  void aRetryRunsAndDecidesTheOutcome(Class<?> order) {
    addAdvice(
        order == ShedLockOutside.class ? 0 : Ordered.LOWEST_PRECEDENCE,
        call -> {
          var first = ((ProxyMethodInvocation) call).invocableClone();
          assertThatThrownBy(first::proceed);
          return call.proceed();
        });
    var calls = new AtomicInteger();
    with(order, methods -> methods.a(() -> assertThat(calls.incrementAndGet()).isEqualTo(2)));
    if (order == ShedLockOutside.class) {
      assertOutcomes("a", "succeeded");
    } else {
      assertOutcomes("a", "succeeded", "none");
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {ShedLockInside.class, ShedLockOutside.class})
  void aMethodThatAShutdownStopsHasFailedAlthoughItReturns(Class<?> order) {
    Runnable untilLost =
        () -> {
          var loss = new CompletableFuture<LockLostException>();
          JobLock.current().onLost(loss::complete);
          CompletableFuture.runAsync(client::close);
          loss.join();
        };
    with(order, methods -> methods.a(untilLost));
    assertOutcomes("a", "failed");
  }

  @Test
  void aRunThatReachesLockAtMostForHasFailed() throws InterruptedException {
    SimpleLock hanging = lock("a", ofMillis(1), ZERO).orElseThrow();
    client.lock(prefix + "a").waitUpTo(LONG).acquire().close();
    assertOutcomes("a", "failed");
    hanging.unlock();
  }

  @Test
  void anExtensionRaisesTheAtLeastTimeAndAPropertySetsTheAlert() {
    application = application.withPropertyValues("leasehold.jobs.a.alert-after=26h");
    with(
        ShedLockInside.class,
        methods -> {
          methods.a(() -> LockExtender.extendActiveLock(LONG, LONG));
          methods.a(THROWING);
        });
    assertOutcomes("a", "succeeded");
    assertThat(node.fieldOfJob(prefix + "a", "alert_after_ms")).containsExactly("93600000");
  }

  @Test
  void aTickThatTheStarterOf080HasRunIsSkippedAndLeavesNoJob() throws InterruptedException {
    Guard marker = client.lock(prefix + "a#at-least").shared().acquire();
    assertThat(lock("a", LONG, LONG)).isEmpty();
    assertThat(node.jobs(prefix)).isEmpty();

    marker.close();
    lock("a", LONG, LONG).orElseThrow().unlock();
    assertThat(node.jobs(prefix)).containsExactly(prefix + "a");
    // That starter asks with a plain try.
    assertThat(client.lock(prefix + "a").tryAcquire()).isEmpty();
  }

  @Test
  void onlyADelayedTickIsSkippedSoonAfterTheStarterOf080HasRun() throws InterruptedException {
    // Every request is late for so short a time.
    Duration passed = ofNanos(1);
    Guard marker = client.lock(prefix + "a#just-ran").shared().acquire();
    assertThat(lock("a", LONG, passed)).isEmpty();
    assertThat(node.jobs(prefix)).isEmpty();
    marker.close();
    lock("a", LONG, passed).orElseThrow().unlock();

    client.lock(prefix + "b#just-ran").shared().acquire();
    lock("b", LONG, ZERO).orElseThrow().unlock();
    lock("b", LONG, LONG).orElseThrow().unlock();
  }

  @Test
  void aProbeThatFailsIsAnErrorAndNoRun() {
    // The client asks for headers at the start of each call, and the probe is the second call.
    var calls = new AtomicInteger();
    Client.Builder builder = Client.builder().servers(node.url());
    builder.callHeaders(() -> calls.incrementAndGet() == 2 ? Map.of("Host", "no") : Map.of());
    try (Client failing = builder.build()) {
      var job = new LockConfiguration(Instant.now(), "a", LONG, LONG);
      assertThatThrownBy(() -> new LeaseholdLockProvider(failing, prefix).lock(job))
          .isInstanceOf(LockException.class);
      assertThat(node.jobs(prefix)).isEmpty();
      lock("a", LONG, LONG).orElseThrow().unlock();
    }
  }
}
