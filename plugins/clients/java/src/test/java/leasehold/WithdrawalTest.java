package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class WithdrawalTest extends WithServer {
  @Test
  void requestIdsAre23LettersAndDigits() {
    var ids = Stream.generate(Acquisition::newRequestId).limit(1_000).distinct();
    assertEquals(1_000, ids.filter(id -> id.matches("[A-Za-z0-9]{23}")).count());
  }

  @Test
  void aRequestIdBeginsWithTheTime() {
    String digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    long before = System.currentTimeMillis();
    String id = Acquisition.newRequestId();
    long after = System.currentTimeMillis();
    int ms = id.chars().limit(4).reduce(0, (sum, digit) -> sum * 62 + digits.indexOf(digit));
    assertTrue((after - ms) % (62 * 62 * 62 * 62) <= after - before, id);
  }

  @Test
  void anUnknownRouteIsAvoidedOnceAndTriedAgainNextTime() throws Exception {
    abandonWait().refuse(404, "not_found");
    expect("/v1/cancel-wait").answer(200, Map.of("cancelled", false));
    expect("/v1/acquire-lock").grant();
    server.next().confirmRelease();

    abandonWait().confirmWithdrawal();
    assertNothingIsLeft();
  }

  @ParameterizedTest
  @ValueSource(ints = {403, 404, 405})
  void behindAGatewayWithoutTheRouteTheWaitIsCancelled(int status) throws Exception {
    abandonWait().answer(status, Map.of());
    expect("/v1/cancel-wait").answer(200, Map.of("cancelled", true));
    assertNothingIsLeft();
  }

  @Test
  void anyOtherFailureRepeatsOnlyTheWithdrawal() throws Exception {
    abandonWait().answer(502, Map.of());
    expect("/v1/withdraw").answer(200, Map.of("request_id", "another", "was", "waiting"));
    expect("/v1/withdraw").answer(400, Map.of());
    server.next().confirmWithdrawal();
    assertNothingIsLeft();
  }

  @Test
  void anEchoAloneConfirmsNothing() throws Exception {
    // A client gives up on an address at which it has never found Leasehold.
    abandonWait().confirmWithdrawal();
    ScriptedServer.Call mirrored = abandonWait();
    mirrored.answer(200, Map.of("request_id", mirrored.body().text("request_id")));
    server.next().confirmWithdrawal();
    assertNothingIsLeft();
  }

  private ScriptedServer.Call abandonWait() throws InterruptedException {
    var guard = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    expect("/v1/acquire-lock");
    guard.cancel(false);
    return expect("/v1/withdraw");
  }

  private ScriptedServer.Call expect(String path) throws InterruptedException {
    var call = server.next();
    assertEquals(path, call.path());
    return call;
  }

  private void assertNothingIsLeft() {
    assertTrue(client.close(ofMinutes(1)));
    assertFalse(server.hasCall());
  }
}
