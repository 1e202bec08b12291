package leasehold.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofHours;
import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import leasehold.Client;
import leasehold.FakeService;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.SystemEnvironmentPropertySource;

class AutoConfigurationTest {
  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(LeaseholdAutoConfiguration.class));

  @Test
  void itNeedsNoProperty() {
    runner.run(context -> assertThat(context).hasSingleBean(Client.class));
  }

  @Test
  void itNeedsNoShedLock() {
    runner
        .withClassLoader(new FilteredClassLoader("net.javacrumbs"))
        .run(context -> assertThat(context).hasSingleBean(Client.class));
  }

  @Test
  void itBacksOffForTheApplicationsClient() {
    runner
        .withBean("own", Client.class, () -> new FakeService().client())
        .run(context -> assertThat(context).getBeanNames(Client.class).containsExactly("own"));
  }

  @ParameterizedTest
  @CsvSource({
    "servers=ftp://127.0.0.1, ftp://127.0.0.1",
    "server=http://127.0.0.1:1, rename leasehold.server to leasehold.servers",
    "proxy=ftp://127.0.0.1, ftp://127.0.0.1",
    "timeout=0s, PT0S",
    "jobs.a.alert-after=0s, leasehold.jobs.a.alert-after",
    "jobs.a.alert-after=401d, leasehold.jobs.a.alert-after",
    "jobs.a.alert-after=daily, leasehold.jobs.a.alert-after",
    "combine=perhaps, leasehold.combine",
    "request-headers.Content-Length=1, Content-Length",
    "ca-file=absent.pem, absent.pem",
    "credential-file=absent.secret, absent.secret"
  })
  void aBadPropertyStopsTheStart(String property, String named) {
    runner
        .withPropertyValues("leasehold." + property)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(named));
  }

  @Test
  void theHeadersOfThePropertiesAreSent() throws IOException {
    var received = new CompletableFuture<Headers>();
    HttpServer gateway = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    gateway.createContext("/", request -> received.complete(request.getRequestHeaders()));
    gateway.start();
    try {
      runner
          .withPropertyValues(
              "leasehold.servers=http://127.0.0.1:" + gateway.getAddress().getPort(),
              "leasehold.request-headers.X-Api-Key=${gateway.key}",
              "leasehold.request-headers.X_Tenant=billing",
              "gateway.key=a, b")
          .run(
              context -> {
                context.getBean(Client.class).leaderAsync("a");
                assertThat(received.get().get("X-Api-Key")).containsExactly("a, b");
                assertThat(received.get().get("X_Tenant")).containsExactly("billing");
              });
    } finally {
      gateway.stop(0);
    }
  }

  @ParameterizedTest
  @CsvSource({"client-id=me, true", "combine=false, false"})
  void aBurstIsCombinedUnlessThatIsTurnedOff(String property, boolean isCombined)
      throws IOException {
    Set<String> paths = ConcurrentHashMap.newKeySet();
    HttpServer service = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 256);
    service.createContext(
        "/",
        request -> {
          paths.add(request.getRequestURI().getPath());
          forbid(request);
        });
    service.start();
    try {
      runner
          .withPropertyValues(
              "leasehold.servers=http://127.0.0.1:" + service.getAddress().getPort(),
              "leasehold." + property)
          .run(
              context -> {
                Client client = context.getBean(Client.class);
                IntStream.range(0, 100)
                    .mapToObj(n -> client.lock("n" + n).acquireAsync().exceptionally(_ -> null))
                    .toList()
                    .forEach(CompletableFuture::join);
              });
    } finally {
      service.stop(0);
    }
    assertThat(paths).contains("/v1/acquire-lock");
    assertThat(paths.contains("/v1/batch")).isEqualTo(isCombined);
  }

  private static void forbid(HttpExchange request) throws IOException {
    String problem = "{\"type\":\"urn:leasehold:problem:forbidden\",\"code\":\"forbidden\"}";
    try (request) {
      request.sendResponseHeaders(403, 0);
      request.getResponseBody().write(problem.getBytes(UTF_8));
    }
  }

  @ParameterizedTest
  @CsvSource({
    "leasehold.jobs.nightly-report.alert-after, nightly-report",
    "leasehold.jobs.nightlyReport.alertAfter, nightlyReport",
    "leasehold.jobs.com.acme.Jobs_run.alert_after, com.acme.Jobs_run",
    "leasehold.jobs.billing/Jobs#run.alert-after, billing/Jobs#run",
    "leasehold.jobs[Tägliche Läufe].alert-after, Tägliche Läufe",
    "LEASEHOLD_JOBS_NIGHTLYREPORT_ALERTAFTER, nightly-report",
    "LEASEHOLD_JOBS_NIGHTLY_REPORT_ALERT_AFTER, nightlyReport"
  })
  void anAlertFindsItsJobInEachSpelling(String property, String job) {
    Map<String, Object> setting = Map.of(property, "26h");
    var source =
        property.startsWith("LEASEHOLD")
            ? new SystemEnvironmentPropertySource("systemEnvironment", setting)
            : new MapPropertySource("file", setting);
    runner
        .withInitializer(context -> context.getEnvironment().getPropertySources().addFirst(source))
        .run(
            context -> {
              Alerts alerts = Jobs.of(context.getBean(Client.class)).alerts();
              assertThat(alerts.after(job)).contains(ofHours(26));
              assertThat(alerts.after(job + "2")).isEmpty();
            });
  }

  @Test
  void anUnknownPropertyIsNamedInAWarningWithoutItsValue() {
    List<String> warnings =
        warningsOf(
            runner.withPropertyValues(
                "leasehold.credentail=sesame",
                "leasehold.server=http://127.0.0.1:1",
                "leasehold.servers[0]=${leasehold.server}",
                "leasehold.clientId=me",
                "leasehold.jobs.a.b.alert-after=26h",
                "leasehold.jobs.a.b.alert=26h",
                "leasehold.request_headers.X-Api-Key=sesame",
                "leaseholder.name=other"));
    assertThat(warnings)
        .containsExactlyInAnyOrder(
            "ignoring the unknown property leasehold.credentail",
            "ignoring the unknown property leasehold.jobs.a.b.alert",
            "ignoring the unknown property leasehold.server");
  }

  /** The client, {@code leasehold exec} and Kubernetes use these names. */
  @Test
  void variablesThatAreNoPropertiesCauseNoErrorAndNoWarning() {
    var variables =
        new SystemEnvironmentPropertySource(
            "systemEnvironment",
            Map.of(
                "LEASEHOLD_SERVER", "http://127.0.0.1:1",
                "LEASEHOLD_SERVER_CA", "ca.pem",
                "LEASEHOLD_HEADERS", "X-Api-Key: key",
                "LEASEHOLD_PORT", "tcp://127.0.0.1:1"));
    var withVariables =
        runner.withInitializer(
            context -> context.getEnvironment().getPropertySources().addFirst(variables));
    assertThat(warningsOf(withVariables)).isEmpty();
  }

  @Test
  void thePropertiesHaveMetadata() {
    assertThat(Path.of("target/classes/META-INF/spring-configuration-metadata.json"))
        .content()
        .contains("leasehold.credential-file", "URLs of all nodes", "leasehold.request-headers");
  }

  /** Also checks that the application starts. */
  private static List<String> warningsOf(ApplicationContextRunner application) {
    List<String> warnings = new ArrayList<>();
    Logger logger = Logger.getLogger("leasehold");
    Thread starter = Thread.currentThread();
    // The clients of earlier tests may still log, on their own threads.
    logger.setFilter(line -> Thread.currentThread() != starter || warnings.add(line.getMessage()));
    try {
      application.run(context -> assertThat(context).hasSingleBean(Client.class));
    } finally {
      logger.setFilter(null);
    }
    return warnings;
  }
}
