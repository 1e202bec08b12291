package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import leasehold.ScriptedServer.Call;
import org.junit.jupiter.api.Test;

class TurnsTest extends WithServer {
  private final List<CompletableFuture<Guard>> asked = new ArrayList<>();

  @Test
  void onlyAcquiresWaitForATurnAndGetItInTheirOrder() throws Exception {
    Guard guard = held(client);
    List<Call> open = takeTurns(Transport.TURNS_MAX);
    client.lock("first").acquireAsync();
    client.lock("second").acquireAsync();
    guard.closeAsync();
    server.next().confirmRelease();
    asked.get(0).cancel(false);
    // The cancelled call has given its turn back.
    var paths = Map.of("/v1/withdraw", "n0", "/v1/acquire-lock", "first");
    for (Call call : List.of(server.next(), server.next())) {
      assertEquals(paths.get(call.path()), call.body().text("resource"));
    }

    // A retry needs a new turn, unless the acquire has gone with its wait.
    open.get(Transport.TURNS_MAX - 1).refuse(503, "no_leader");
    assertEquals("second", server.next().body().text("resource"));
  }

  @Test
  void beyondHalfOfTheTurnsAnAcquireFirstLeavesOutItsWait() throws Exception {
    List<Call> open = takeTurns(Transport.WAITING_TURNS_MAX);
    assertTrue(open.stream().allMatch(TurnsTest::hasWait));
    var free = waitFor("free");
    Call withoutWait = server.next();
    assertFalse(hasWait(withoutWait));
    withoutWait.grant();
    var closed = free.get().closeAsync();
    server.next().confirmRelease();
    closed.get();

    var denied = waitFor("denied");
    Call first = server.next();
    first.refuse(403, "forbidden");
    Call waiter = server.next();
    assertTrue(hasWait(waiter));
    assertEquals(first.body().text("request_id"), waiter.body().text("request_id"));
    waiter.refuse(403, "policy_denied");
    assertEquals("policy_denied", failure(DeniedException.class, denied).code());

    // Neither attempt has left anything to withdraw.
    for (Call call : open) {
      call.refuse(403, "forbidden");
    }
    asked.forEach(call -> failure(DeniedException.class, call));
    assertTrue(client.close(ofMinutes(1)));
    assertFalse(server.hasCall());
  }

  @Test
  void aWaiterNeedsNoTurn() throws Exception {
    transport().heldForMs = 0;
    List<Call> open = takeTurns(Transport.TURNS_MAX);
    client.lock("next").acquireAsync();
    // An acquire that has gone with its wait keeps it, in its next part and in a retry.
    open.get(0).refuse(409, "wait_timeout");
    var calls = List.of(server.next(), server.next());
    calls.stream().filter(TurnsTest::hasWait).findAny().orElseThrow().refuse(503, "no_leader");
    assertTrue(hasWait(server.next()));

    // These two find their lock marked when they get a turn, and so pass the turn on.
    transport().heldForMs = 3_600_000;
    waitFor("n63");
    waitFor("n63");
    open.get(63).refuse(409, "held");
    for (int n = 0; n < 3; n++) {
      assertTrue(hasWait(server.next()));
    }
  }

  @Test
  void aRetryThatIsCancelledBeforeItLeavesStillWithdraws() throws Exception {
    takeTurns(Transport.WAITING_TURNS_MAX);
    var guard = waitFor("a");
    Call withoutWait = server.next();
    // The application's handler runs first, and keeps the cancellation from reaching the loop.
    var inHandler = new CompletableFuture<Void>();
    var checked = new CompletableFuture<Void>();
    guard.whenComplete(
        (none, cancellation) -> {
          inHandler.complete(null);
          checked.join();
        });
    onThread(() -> guard.cancel(false));
    inHandler.get();
    try {
      withoutWait.refuse(503, "outcome_unknown");
      server.next().confirmWithdrawal();
    } finally {
      checked.complete(null);
    }
  }

  /** The requests stay unanswered. */
  private List<Call> takeTurns(int count) throws InterruptedException {
    List<Call> open = new ArrayList<>();
    for (int n = 0; n < count; n++) {
      asked.add(waitFor("n" + n));
      open.add(server.next());
    }
    return open;
  }

  private CompletableFuture<Guard> waitFor(String lock) {
    return client.lock(lock).waitUpTo(ofHours(1)).acquireAsync();
  }

  private Transport transport() throws ReflectiveOperationException {
    Field session = Client.class.getDeclaredField("session");
    session.setAccessible(true);
    return (Transport) ((Session) session.get(client)).service;
  }

  private static boolean hasWait(Call call) {
    return call.body().number("wait_ms") > 0;
  }
}
