package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.DisabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class SettingsTest {
  @ParameterizedTest
  @CsvSource({
    "https://app_locks_1/base//,app_locks_1,443,/base,false",
    "http://[::1]:7070/é,::1,7070,/%C3%A9,true",
    "http://127.0.0.1,127.0.0.1,80,'',true"
  })
  void aUrlHasItsParts(String url, String name, int port, String path, boolean isIpAddress) {
    Endpoint endpoint = Endpoint.ofServer(url);
    assertEquals(name, endpoint.certifiedName());
    assertEquals(port, endpoint.port());
    assertEquals(path, endpoint.basePath());
    assertEquals(isIpAddress, endpoint.isIpAddress());
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "locks:7070",
        "http://",
        "http://a:99999",
        "http://a/b c",
        "http://a?b",
        "https://a..b",
        "https://-a"
      })
  void aWrongUrlIsNamed(String url) {
    var error = assertThrows(IllegalArgumentException.class, Client.builder().servers(url)::build);
    assertTrue(error.getMessage().startsWith('"' + url + '"'));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {"me:secret@proxy:1", "socks5://me:secret@proxy:1", "http://me:%secret@proxy:1"})
  void aWrongProxyIsNamedWithoutItsPassword(String url) {
    var error = assertThrows(IllegalArgumentException.class, () -> Client.builder().proxy(url));
    assertTrue(error.getMessage().contains("...@proxy:1"));
    assertFalse(error.getMessage().contains("secret"));
  }

  @Test
  @DisabledOnOs(OS.WINDOWS)
  void withoutProcAndVariablesTheHostNameComesFromACommand(@TempDir Path directory) {
    Path absent = directory.resolve("absent");
    assertEquals("mac.local", HostName.find(absent, Map.of(), "echo", "mac.local"));
    assertEquals("java", HostName.find(absent, Map.of(), absent.toString()));
  }

  @Test
  void aPasswordWithACommaIsHidden() {
    var builder = Client.builder().servers("http://me:secret,x@locks");
    var error = assertThrows(IllegalArgumentException.class, builder::build);
    assertTrue(error.getMessage().startsWith("\"http://...@locks\""));
  }
}
