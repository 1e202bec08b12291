package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class HeadersTest extends WithServer {
  @ParameterizedTest
  @ValueSource(strings = {"locks.test", "app_locks_1"})
  void theSupplierIsAskedOnceForACallAndNeverForARenewal(String host) throws Exception {
    List<Thread> askers = new ArrayList<>();
    Client locks =
        Client.builder()
            .servers("http://" + host + ":" + server.port())
            .headers(Map.of("Key", "fixed", "Tenant", "nobody"))
            .callHeaders(
                () -> {
                  askers.add(Thread.currentThread());
                  return Map.of("Tenant", "call " + askers.size());
                })
            .build();
    var guards = locks.lockAll(List.of("a", "b")).acquireAsync();
    expect("call 1").refuse(503, "no_leader");
    expect("call 1").grant();
    expect("call 1").grantAndExpectRenewal();
    assertEquals("/v1/renew-lock", expect("nobody").path());
    guards.get().closeAsync();
    expect("call 2").confirmRelease();
    expect("call 2").confirmRelease();
    assertEquals(List.of(Thread.currentThread(), Thread.currentThread()), askers);
    onThread(() -> locks.release("c", 7));
    expect("call 3").confirmRelease();
    locks.close(Duration.ZERO);
  }

  @ParameterizedTest
  @ValueSource(strings = {"locks.test", "app_locks_1"})
  void noRedirectTakesTheHeadersToAnotherHost(String host) throws Exception {
    Client.Builder builder = Client.builder().servers("http://" + host + ":" + server.port());
    try (ScriptedServer login = new ScriptedServer();
        Client locks = builder.headers(Map.of("Key", "secret")).build()) {
      var leader = locks.leaderAsync("a");
      server.next().answer(307, Map.of(), "Location: " + login.url());
      assertTrue(failure(UnavailableException.class, leader).getMessage().contains("HTTP 307"));
      assertFalse(login.hasCall());
    }
  }

  @Test
  void badCallHeadersFailAnAcquireAndNoRelease() throws Exception {
    var value = new AtomicReference<>("good");
    Client.Builder builder = Client.builder().servers(server.url());
    try (Client locks = builder.callHeaders(() -> Map.of("Tenant", value.get())).build()) {
      Guard guard = held(locks);
      value.set("two\r\nlines");
      assertThrows(IllegalArgumentException.class, locks.lock("b")::acquire);
      guard.closeAsync();
      var release = server.next();
      release.confirmRelease();
      assertNull(release.headers().get("Tenant"));
    }
  }

  @ParameterizedTest
  @CsvSource({
    "'',secret,\"\" is not the name",
    "Key: secret,x,\"Key:...\" is not the name",
    "HOST,secret,\"HOST\" is set by",
    "Leasehold-Timeout-Ms,secret,\"Leasehold-Timeout-Ms\" is set by",
    "Key,'secret\nOther: x',\"Key\" needs a value",
    "Key,secreté,\"Key\" needs a value"
  })
  void aBadHeaderIsNamedWithoutItsValue(String name, String value, String expected) {
    String message = refusal(Map.of(name, value));
    assertTrue(message.contains(expected), message);
    assertFalse(message.contains("secret"), message);
  }

  @Test
  void aCallHeaderCannotReplaceTheCredential() {
    Client.Builder builder = Client.builder().servers(server.url()).credential("mine");
    try (Client locks = builder.callHeaders(() -> Map.of("authorization", "other")).build()) {
      assertThrows(IllegalArgumentException.class, locks.lock("a")::acquire);
    }
  }

  @Test
  void headersAreBounded() {
    assertTrue(refusal(Map.of("Key", "x".repeat(20_000))).contains("20003 bytes"));
  }

  private static String refusal(Map<String, String> headers) {
    return assertThrows(IllegalArgumentException.class, () -> Client.builder().headers(headers))
        .getMessage();
  }

  private ScriptedServer.Call expect(String tenant) throws InterruptedException {
    var call = server.next();
    assertEquals("fixed", call.headers().get("Key"));
    assertEquals(tenant, call.headers().get("Tenant"));
    return call;
  }
}
