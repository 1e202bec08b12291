package leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import leasehold.Client;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.test.util.ReflectionTestUtils;

/** The table of values that all clients share. No client here sends a request. */
class SharedSettingsTest {
  private final Map<?, ?> table =
      ReflectionTestUtils.invokeMethod(parseWithTheClientsParser(), "value");

  SharedSettingsTest() throws Exception {}

  @Test
  void servers() {
    for (Map<?, ?> row : rows("servers")) {
      Map<String, Object> properties = Map.of("leasehold.servers", row.get("value"));
      if (row.containsKey("refused")) {
        assertRefused(row, properties);
      } else {
        List<?> servers = (List<?>) read(properties, "service", "servers", "all");
        assertThat(servers.stream().map(it -> follow(it, "route", "server").toString()).toList())
            .isEqualTo(row.get("means"));
      }
    }
  }

  @Test
  void noServers() {
    for (Object value : values("no_servers")) {
      assertRefused(Map.of("refused", "empty"), Map.of("leasehold.servers", value));
    }
  }

  @Test
  void credentials() {
    for (Map<?, ?> row : rows("credentials")) {
      Map<String, Object> properties = Map.of("leasehold.credential", row.get("value"));
      assertThat(read(properties, "service", "network", "credential", "text"))
          .isEqualTo(row.get("means"));
    }
  }

  @Test
  void leftOut() {
    for (Object blank : values("left_out")) {
      Map<String, Object> properties = new HashMap<>();
      for (var name : List.of("credential", "credential-file", "ca-file", "proxy", "client-id")) {
        properties.put("leasehold." + name, blank);
      }
      assertThat(read(properties, "service", "network", "credential", "text"))
          .isEqualTo(read(Map.of(), "service", "network", "credential", "text"));
      assertThat(read(properties, "clientId")).isEqualTo(read(Map.of(), "clientId"));
    }
  }

  @Test
  void headers() {
    for (Map<?, ?> row : rows("headers")) {
      Map<String, Object> properties = new HashMap<>();
      // Outside brackets, Spring would remove the spaces from a name.
      properties.put("leasehold.request-headers[" + row.get("name") + "]", row.get("value"));
      for (String name : List.of("credential", "proxy")) {
        properties.computeIfAbsent("leasehold." + name, absent -> row.get(name));
      }
      if ("java".equals(row.get("except"))) {
        assertRefused(Map.of("refused", row.get("name")), properties);
      } else if (row.containsKey("refused")) {
        assertRefused(row, properties);
      } else {
        Map<?, ?> headers = (Map<?, ?>) read(properties, "service", "network", "headers");
        assertThat(headers.get(row.get("name"))).isEqualTo(row.get("means"));
      }
    }
  }

  @Test
  void reservedHeaders() {
    for (Object name : (List<?>) table.get("reserved_headers")) {
      assertRefused(Map.of("refused", name), Map.of("leasehold.request-headers." + name, "1"));
    }
  }

  private List<Map<?, ?>> rows(String name) {
    return ((List<?>) table.get(name)).stream().<Map<?, ?>>map(row -> (Map<?, ?>) row).toList();
  }

  private List<?> values(String name) {
    return (List<?>) ((Map<?, ?>) table.get(name)).get("values");
  }

  private static void assertRefused(Map<?, ?> row, Map<String, Object> properties) {
    var error = assertThatThrownBy(() -> start(properties).close(), "%s", properties);
    error.message().containsIgnoringCase((String) row.get("refused"));
    if (row.get("hidden") instanceof String hidden) {
      error.hasMessageNotContaining(hidden);
    }
  }

  /** Binds the properties as Spring does. A whole context for each row would take long. */
  private static Client start(Map<String, Object> values) {
    var environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("table", values));
    ConfigurationPropertySources.attach(environment);
    var properties = Binder.get(environment).bindOrCreate("leasehold", LeaseholdProperties.class);
    return new LeaseholdAutoConfiguration().leaseholdClient(properties, environment);
  }

  /** Reads a setting from the private fields of the client's session. */
  private static Object read(Map<String, Object> properties, String... fields) {
    try (Client client = start(properties)) {
      return follow(follow(client, "session"), fields);
    }
  }

  private static Object follow(Object owner, String... fields) {
    Object found = owner;
    for (String field : fields) {
      found = ReflectionTestUtils.getField(found, field);
    }
    return found;
  }

  /** The starter has no JSON library. */
  private static Object parseWithTheClientsParser() throws IOException, ClassNotFoundException {
    String text = Files.readString(Path.of("../conformance/settings.json"));
    return ReflectionTestUtils.invokeMethod(Class.forName("leasehold.Json"), "parse", text);
  }
}
