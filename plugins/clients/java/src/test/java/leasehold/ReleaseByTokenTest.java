package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class ReleaseByTokenTest extends WithServer {
  /** It does not fit into an int. */
  private static final long TOKEN = 5_000_000_000L;

  @Test
  void theRequestNamesNoClientAndIsRetried() throws Exception {
    var released = onThread(() -> client.release("a", TOKEN));
    server.next().refuse(503, "no_leader");
    var retry = server.next();
    assertEquals(Map.of("resource", "a", "token", TOKEN), retry.body().value());
    retry.confirmRelease();
    assertTrue(released.get());
  }

  @Test
  void aRepeatReturnsFalse() throws Exception {
    var released = onThread(() -> client.release("a", TOKEN));
    server.next().answer(200, Map.of("released", false, "reason", "already_released"));
    assertFalse(released.get());
  }

  @ParameterizedTest
  @CsvSource({"410,grant_ended", "410,lease_ended", "409,not_holder", "404,not_found"})
  void aTokenThatDoesNotHoldTheLockIsALoss(int status, String code) throws Exception {
    var released = onThread(() -> client.release("a", TOKEN));
    server.next().refuse(status, code);
    assertEquals(code, failure(LockLostException.class, released).code());
  }

  @Test
  void aShedReleaseIsAnOutage() throws Exception {
    var released = onThread(() -> client.release("a", TOKEN));
    server.next().refuse(429, "shed");
    assertEquals("shed", failure(UnavailableException.class, released).code());
  }

  @Test
  void aGuardOfThisClientIsLostBeforeTheReleaseLeaves() throws Exception {
    Guard guard = held(client);
    onThread(() -> client.release("another lock", guard.token()));
    server.next().refuse(409, "not_holder");
    guard.check();

    onThread(() -> client.release("a", guard.token()));
    var release = server.next();
    assertThrows(LockLostException.class, guard::check);
    release.confirmRelease();
  }

  @Test
  void aClosedClientRefusesIt() {
    client.close(Duration.ZERO);
    assertThrows(UnavailableException.class, () -> client.release("a", TOKEN));
  }

  @Test
  void anInterruptedThreadReleasesAndStaysInterrupted() throws Exception {
    var isReleasedAndInterrupted =
        onThread(
            () -> {
              Thread.currentThread().interrupt();
              return client.release("a", TOKEN) && Thread.interrupted();
            });
    server.next().confirmRelease();
    assertTrue(isReleasedAndInterrupted.get());
  }

  @Test
  void aBadArgumentIsNamed() {
    var badToken = assertThrows(IllegalArgumentException.class, () -> client.release("a", -7));
    assertTrue(badToken.getMessage().startsWith("token: -7"));
    var badName = assertThrows(IllegalArgumentException.class, () -> client.release("", TOKEN));
    assertTrue(badName.getMessage().startsWith("resource:"));
  }
}
