package leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Logger;
import leasehold.Client;
import leasehold.FakeService;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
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

  @Test
  void anUnknownPropertyIsNamedInAWarningWithoutItsValue() {
    List<String> warnings =
        warningsOf(
            runner.withPropertyValues(
                "leasehold.credentail=sesame",
                "leasehold.server=http://127.0.0.1:1",
                "leasehold.servers[0]=${leasehold.server}",
                "leasehold.clientId=me",
                "leasehold.request_headers.X-Api-Key=sesame",
                "leaseholder.name=other"));
    assertThat(warnings)
        .containsExactlyInAnyOrder(
            "ignoring the unknown property leasehold.credentail",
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
