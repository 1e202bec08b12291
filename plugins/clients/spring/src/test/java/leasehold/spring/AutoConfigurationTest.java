package leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import leasehold.Client;
import leasehold.FakeService;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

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
    "proxy=ftp://127.0.0.1, ftp://127.0.0.1",
    "timeout=0s, PT0S",
    "ca-file=absent.pem, absent.pem",
    "credential-file=absent.secret, absent.secret"
  })
  void aBadPropertyStopsTheStart(String property, String named) {
    runner
        .withPropertyValues("leasehold." + property)
        .run(context -> assertThat(context).getFailure().hasMessageContaining(named));
  }

  @Test
  void thePropertiesHaveMetadata() {
    assertThat(Path.of("target/classes/META-INF/spring-configuration-metadata.json"))
        .content()
        .contains("leasehold.credential-file", "URLs of all nodes");
  }
}
