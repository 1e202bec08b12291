package leasehold;

import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class SeveralLocksTest extends WithServer {
  private static final List<String> BOTH = List.of("b", "a");

  private final FakeService fake = new FakeService();
  private final Client locks = fake.client();

  @Test
  void namesAreSortedByUtf8WithoutDuplicates() throws Exception {
    String emoji = "\ud83d\ude00";
    try (MultiGuard held = locks.lockAll(List.of(emoji, "\uff5e", "z", "z")).acquire()) {
      assertEquals(
          List.of("z", "\uff5e", emoji), held.guards().stream().map(Guard::resource).toList());
      assertEquals(3, held.get(emoji).token());
      assertThrows(IllegalArgumentException.class, () -> held.get("other"));
    }
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void aBadListIsRefused() throws Exception {
    List<String> seventeen = IntStream.range(0, 17).mapToObj(Integer::toString).toList();
    for (List<String> names : List.of(List.<String>of(), seventeen, List.of("a", "\ud83d"))) {
      assertThrows(IllegalArgumentException.class, () -> locks.lockAll(names));
    }
    assertEquals(16, locks.lockAll(seventeen.subList(0, 16)).acquire().guards().size());
  }

  @Test
  void aRefusalFreesTheEarlierLocks() throws Exception {
    fake.refuse("b");
    assertEquals(Optional.empty(), locks.lockAll(BOTH).tryAcquire());
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void aLossEndsTheWaitForALaterLock() throws Exception {
    Guard first = locks.lock("a").acquire();
    Guard second = locks.lock("b").acquire();
    var call = locks.lockAll(BOTH).waitUpTo(ofHours(1)).acquireAsync();
    first.close();
    fake.lose("a");
    failure(LockLostException.class, call);
    second.close();
    locks.lockAll(BOTH).waitUpTo(ofHours(1)).run(MultiGuard::check);
  }

  @Test
  void oneLossIsThatOfAllAndTheOthersStayUntilTheClose() throws Exception {
    MultiGuard held = locks.lockAll(BOTH).acquire();
    CompletableFuture<LockLostException> loss = new CompletableFuture<>();
    held.onLost(loss::complete);
    fake.lose("a");
    assertEquals("grant_ended", loss.get().code());
    assertEquals(Guard.State.LOST, held.state());
    assertEquals(Duration.ZERO, held.remaining());
    assertEquals(Set.of("b"), fake.held());
    assertThrows(LockLostException.class, held::close);
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void oneLossInterruptsTheThreadThatAskedForIt() throws Exception {
    MultiGuard held = locks.lockAll(BOTH).acquire();
    var work =
        onThread(
            () -> {
              held.interruptOnLoss();
              fake.lose("b");
              return new CompletableFuture<Void>().get();
            });
    failure(InterruptedException.class, work);
  }

  @Test
  void aCancellationFreesTheGrantAndLeavesTheQueue() throws Exception {
    var call = client.lockAll(BOTH).waitUpTo(ofHours(1)).acquireAsync();
    var first = server.next();
    first.grant();
    Json second = server.next().body();
    assertEquals("a", second.list("holding").get(0).text("resource"));
    assertNotEquals(first.body().text("request_id"), second.text("request_id"));
    call.cancel(false);
    assertEquals(
        Set.of("/v1/release-lock", "/v1/withdraw"),
        Set.of(server.next().path(), server.next().path()));
  }

  @Test
  void aShutdownEndsTheWaitAndFreesAll() throws Exception {
    fake.client("other").lock("b").acquire();
    var call = locks.lockAll(BOTH).waitUpTo(ofHours(1)).acquireAsync();
    assertEquals(Set.of("a", "b"), fake.held());
    assertTrue(locks.close(ofHours(1)));
    failure(UnavailableException.class, call);
    assertEquals(Set.of("b"), fake.held());
  }

  @Test
  void aTaskCannotWaitForOneOfItsLocks() {
    LockRequest inner = locks.lock("b").waitUpTo(ofHours(1));
    var error =
        assertThrows(
            NotAcquiredException.class, () -> locks.lockAll(BOTH).run(held -> inner.acquire()));
    assertEquals("would_deadlock", error.code());
    assertEquals(Set.of(), fake.held());
  }
}
