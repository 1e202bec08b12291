package leasehold;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.reflect.Field;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.junit.jupiter.api.io.TempDir;

/** The table of values that all clients share. */
class SharedSettingsTest extends WithServer {
  private final Json table = Json.parse(Files.readString(Path.of("../conformance/settings.json")));

  SharedSettingsTest() throws IOException {}

  @Test
  void servers() {
    forEach(
        table.list("servers"),
        row -> {
          var builder = new Client.Builder(Map.of("LEASEHOLD_SERVER", row.text("value")));
          if (row.text("refused").isEmpty()) {
            assertEquals(row.get("means").value(), serversOf(builder));
          } else {
            assertRefused(row, builder::build);
          }
        });
  }

  @Test
  void noServers() {
    Json rule = table.get("no_servers");
    forEach(
        rule.list("values"),
        row -> {
          String value = (String) row.value();
          var builder = new Client.Builder(Map.of("LEASEHOLD_SERVER", value));
          assertEquals(List.of(rule.text("default")), serversOf(builder));
          assertThrows(IllegalArgumentException.class, builder.servers(value)::build);
        });
  }

  @Test
  void credentials(@TempDir Path directory) {
    forEach(
        table.list("credentials"),
        row -> {
          Path file = Files.writeString(directory.resolve("credential"), row.text("value"));
          for (var builder :
              List.of(builder().credential(row.text("value")), builder().credentialFile(file))) {
            String header = sent(builder).headers().get("Authorization");
            assertEquals("Bearer " + row.text("means"), header);
          }
        });
  }

  @Test
  void leftOut() {
    forEach(
        table.get("left_out").list("values"),
        row -> {
          String blank = (String) row.value();
          Map<String, String> variables = new HashMap<>();
          for (String name : List.of("CREDENTIAL", "CREDENTIAL_FILE", "SERVER_CA")) {
            variables.put("LEASEHOLD_" + name, blank);
          }
          var plain = sent(new Client.Builder(variables).servers(server.url()));
          assertNull(plain.headers().get("Authorization"));

          var builder = new Client.Builder(Map.of("LEASEHOLD_CREDENTIAL", "sesame"));
          builder.servers(server.url()).credential(blank).credentialFile(Path.of(blank));
          var call = sent(builder.caFile(Path.of(blank)).proxy(blank).clientId(blank));
          assertEquals("Bearer sesame", call.headers().get("Authorization"));
          assertEquals(plain.body().text("client_id"), call.body().text("client_id"));
        });
  }

  @Test
  void headers() {
    forEach(
        table.list("headers"),
        row -> {
          var builder = builder().credential(row.text("credential")).proxy(row.text("proxy"));
          var headers = Map.of(row.text("name"), row.text("value"));
          if (row.text("except").equals("java")) {
            assertThrows(IllegalArgumentException.class, () -> builder.headers(headers));
          } else if (row.text("refused").isEmpty()) {
            var call = sent(builder.headers(headers));
            assertEquals(row.get("means").value(), call.headers().get(row.text("name")));
          } else {
            assertRefused(row, () -> builder.headers(headers).build());
          }
        });
  }

  @Test
  void reservedHeaders() {
    forEach(
        table.list("reserved_headers"),
        name -> {
          var headers = Map.of((String) name.value(), "1");
          assertThrows(IllegalArgumentException.class, () -> builder().headers(headers));
        });
  }

  private static void forEach(List<Json> rows, ThrowingConsumer<Json> check) {
    assertFalse(rows.isEmpty());
    for (Json row : rows) {
      assertAll(Json.write(row.value()), () -> check.accept(row));
    }
  }

  private static void assertRefused(Json row, Executable setUp) {
    String message = assertThrows(IllegalArgumentException.class, setUp).getMessage();
    assertTrue(message.toLowerCase(Locale.ROOT).contains(row.text("refused")), message);
    assertTrue(row.text("hidden").isEmpty() || !message.contains(row.text("hidden")), message);
  }

  private Client.Builder builder() {
    return new Client.Builder(Map.of()).servers(server.url());
  }

  /** The first request of such a client. */
  private ScriptedServer.Call sent(Client.Builder builder) throws Exception {
    Client locks = builder.build();
    var acquired = locks.lock("a").acquireAsync();
    var call = server.next();
    call.grant();
    acquired.get();
    locks.close(Duration.ZERO);
    return call;
  }

  /** The client sends nothing, so it never contacts the table's addresses. */
  private static List<String> serversOf(Client.Builder builder) throws Exception {
    try (Client locks = builder.build()) {
      Service transport = ((Session) field(locks, "session")).service;
      List<?> all = (List<?>) field(field(transport, "servers"), "all");
      return all.stream().map(it -> ((Servers.Server) it).route.server.toString()).toList();
    }
  }

  private static Object field(Object owner, String name) throws ReflectiveOperationException {
    Field field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field.get(owner);
  }
}
