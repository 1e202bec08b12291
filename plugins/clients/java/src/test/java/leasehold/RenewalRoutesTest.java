package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/** What renewals send and read. {@link KeeperTest} has the rules for when they leave. */
class RenewalRoutesTest extends WithServer {
  @Test
  void anAnswerCountsAfterTheNextAttemptHasLeft() throws Exception {
    var acquired = client.lock("a").acquireAsync();
    server.next().grant(Map.of("ttl_ms", 15_000, "valid_for_ms", 10_000));
    Guard guard = acquired.get();
    var first = server.next();
    var second = server.next();
    first.confirmRenewal();
    // Its pool was retired, so the connection closes when the answer is read.
    server.awaitHangUp(first);

    // An answer that comes later is also handled later.
    held(client);
    assertTrue(guard.remaining().toMinutes() > 0);
    // The service must not give up on the request before the client does.
    assertEquals("15000", second.headers().get("Leasehold-Timeout-Ms"));
  }

  @Test
  void afterARefusedBatchEachRenewalGoesAlone() throws Exception {
    // Within the early share of this TTL, the first lock joins the second lock's renewal.
    var first = client.lock("a").acquireAsync();
    server.next().grant(Map.of("ttl_ms", 3_000_000, "valid_for_ms", 2_200_000));
    first.get();
    client.lock("b").acquireAsync();
    server.next().grantAndExpectRenewal();
    var batch = server.next();
    assertEquals(2, batch.body().list("operations").size());
    batch.answer(403, Map.of());
    for (var alone : List.of(server.next(), server.next())) {
      assertEquals(7, alone.body().number("token"));
      alone.confirmRenewal();
    }
  }

  @Test
  void onlyAnAnswerAboutTheGrantEndsALockThatIsRenewedAlone() throws Exception {
    var acquired = client.lock("a").acquireAsync();
    server.next().grantAndExpectRenewal();
    CompletableFuture<LockLostException> loss = new CompletableFuture<>();
    acquired.get().onLost(loss::complete);
    server.next().answer(404, Map.of());
    server.next().refuse(404, "not_found");
    server.next().refuse(410, "grant_ended");
    assertEquals("grant_ended", loss.get().code());
  }
}
