package leasehold;

import static java.time.Duration.ofMinutes;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class BlockingCallsTest extends WithServer {
  @Test
  void anInterruptDuringCloseFinishesTheReleaseAndStaysSet() throws Exception {
    Guard guard = held(client);
    FutureTask<Boolean> closing =
        new FutureTask<>(
            () -> {
              guard.close();
              return Thread.interrupted();
            });
    Thread worker = new Thread(closing);
    worker.start();
    var first = server.next();
    worker.interrupt();
    first.refuse(503, "overloaded");

    var second = server.next();
    assertFalse(closing.isDone());
    second.confirmRelease();
    assertTrue(closing.get());
  }

  @ParameterizedTest
  @CsvSource({"409,conflict", "429,shed"})
  void onlyAHeldLockSkipsTheJob(int status, String code) throws Exception {
    var ran = onThread(() -> client.lock("a").runIfFree(Duration.ZERO, Guard::check));
    server.next().refuse(status, code);
    assertEquals(code, failure(NotAcquiredException.class, ran).code());
  }

  @ParameterizedTest
  @CsvSource({"resource,b", "client_id,stranger", "mode,shared"})
  void aGrantForAnotherRequestIsRetriedOnANewConnection(String field, String value)
      throws Exception {
    var guard = onThread(client.lock("a")::acquire);
    var first = server.next();
    first.grant(Map.of(field, value, "token", 666));
    var second = server.next();
    second.grant();
    assertEquals(7, guard.get().token());
    assertNotEquals(first.socket(), second.socket());
  }

  @Test
  void aGatewaysJsonIsNoGrant() throws Exception {
    var guard = onThread(client.lock("a")::acquire);
    server.next().answer(200, Map.of("status", "ok"));
    assertTrue(
        failure(UnavailableException.class, guard).getMessage().contains("not from Leasehold"));
  }

  @Test
  void anErrorKeepsItsCause() throws Exception {
    try (Socket notListening = new Socket()) {
      notListening.bind(new InetSocketAddress("127.0.0.1", 0));
      String url = "http://127.0.0.1:" + notListening.getLocalPort();
      Client cutOff = Client.builder().servers(url).timeout(ofSeconds(1)).build();
      var error = assertThrows(UnavailableException.class, cutOff.lock("a")::acquire);
      assertInstanceOf(IOException.class, error.getCause());
    }
  }

  @Test
  void aTaskSendsItsLockAsHolding() throws Exception {
    LockRequest inner = client.lock("b").waitUpTo(ofMinutes(1));
    onThread(() -> client.lock("a").runIfFree(Duration.ZERO, guard -> inner.acquire()));
    server.next().grant();
    assertEquals(
        List.of(Map.of("resource", "a", "token", 7L)), server.next().body().get("holding").value());
  }
}
