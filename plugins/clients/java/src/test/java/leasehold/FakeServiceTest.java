package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofSeconds;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

class FakeServiceTest {
  private final FakeService fake = new FakeService();
  private final Client client = fake.client();

  @Test
  void waitersAreServedInOrderWithRisingTokens() throws Exception {
    Guard reader = fake.client("reader").lock("a").shared().acquire();
    assertEquals(
        List.of("reader"),
        assertThrows(NotAcquiredException.class, client.lock("a")::acquire).holders());
    var writer = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    var lateReader = client.lock("a").shared().waitUpTo(ofHours(1)).acquireAsync();
    reader.close();
    assertEquals(2, writer.get().token());
    assertFalse(lateReader.isDone());
    writer.get().close();
    assertEquals(3, lateReader.get().token());
    lateReader.get().close();
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void clockTokensRiseFromFakeToFakeAndLeaveOtherFakesAlone() throws Exception {
    long micros = System.currentTimeMillis() * 1_000;
    long first = FakeService.withClockTokens().client().lock("a").acquire().token();
    long second = FakeService.withClockTokens().client().lock("a").acquire().token();
    assertTrue(first >= micros);
    assertTrue(second > first);
    assertEquals(1, client.lock("a").acquire().token());
  }

  @Test
  void clockTokensRiseWhenTheClockGoesBack() {
    long token = FakeService.nextClockToken(Instant.now());
    assertEquals(token + 1, FakeService.nextClockToken(Instant.EPOCH));
  }

  @Test
  void itRefusesUntilItAllows() throws Exception {
    fake.refuse("a");
    assertFalse(client.lock("a").runIfFree(Duration.ZERO, Guard::check));
    fake.allow("a");
    assertTrue(client.lock("a").runIfFree(Duration.ZERO, Guard::check));
  }

  @Test
  void anyErrorComesAtOnceAndAsItIs() {
    var errors =
        List.of(
            new UnavailableException("down"),
            new DeniedException("no", "policy_denied", null),
            new NotAcquiredException("busy", "shed", List.of(), ofSeconds(1)),
            new NotAcquiredException("late", "wait_timeout", List.of(), Duration.ZERO));
    for (LeaseholdException error : errors) {
      fake.refuse("a", error);
      assertSame(
          error,
          assertThrows(LeaseholdException.class, client.lock("a").waitUpTo(ofHours(1))::acquire));
    }
  }

  @Test
  void anErrorThatATestMakesHasItsCodeAndItsAdvice() {
    assertEquals("expired", new LockLostException("lost", "expired", null).code());
    assertEquals("no_leader", new UnavailableException("down", "no_leader", null).code());
    assertEquals(Duration.ZERO, new DeniedException("no").retryAfter());
    var shed = new NotAcquiredException("busy", "shed", List.of(), ofSeconds(1));
    assertEquals(ofSeconds(1), shed.retryAfter());
  }

  @Test
  void aLockIsLostWhenLoseReturns() throws Exception {
    Guard guard = client.lock("a").acquire();
    fake.lose("a");
    assertEquals("grant_ended", assertThrows(LockLostException.class, guard::check).code());
    assertThrows(LockLostException.class, guard::close);
    guard.close();
    assertThrows(IllegalStateException.class, () -> fake.lose("a"));
  }

  @Test
  void anotherClientReleasesOneGrantByItsToken() throws Exception {
    Guard released = client.lock("a").permits(2).acquire();
    Guard kept = client.lock("a").permits(2).acquire();
    var waiter = client.lock("a").permits(2).waitUpTo(ofHours(1)).acquireAsync();
    Client other = fake.client("other");
    assertTrue(other.release("a", released.token()));
    assertThrows(LockLostException.class, released::check);
    assertFalse(other.release("a", released.token()));
    waiter.get().check();
    kept.check();
  }

  @Test
  void aWrongOrLostTokenReleasesNothing() throws Exception {
    long lost = client.lock("a").acquire().token();
    fake.lose("a");
    long ofAnotherLock = client.lock("b").acquire().token();
    client.lock("a").acquire();
    assertEquals("not_holder", codeOfRelease("a", lost));
    assertEquals("not_holder", codeOfRelease("a", ofAnotherLock));
    assertEquals(Set.of("a", "b"), fake.held());
  }

  private String codeOfRelease(String resource, long token) {
    return assertThrows(LockLostException.class, () -> client.release(resource, token)).code();
  }

  @Test
  void callersThatShareARequestWaitAndNeverReleaseEachOthersGuard() throws Exception {
    LockRequest shared = client.lock("a").waitUpTo(ofHours(1));
    Guard holder = shared.acquire();
    var cancelled = shared.acquireAsync();
    var next = shared.acquireAsync();
    // The fake answers in order, so both are in line after this.
    assertEquals(Set.of("a"), fake.held());
    cancelled.cancel(false);
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> shared.run(Guard::check));
    shared.waitUpTo(Duration.ofMillis(10));
    assertThrows(NotAcquiredException.class, () -> shared.run(Guard::check));

    assertEquals(holder.token(), client.leader("a").orElseThrow().token());
    holder.close();
    next.get().check();
  }

  @Test
  void aRefusalSaysThatThisClientIsTheHolder() throws Exception {
    Guard guard = client.lock("a").acquire();
    assertTrue(hasHint(client.lock("a")));
    assertTrue(hasHint(client.lock("a").waitUpTo(Duration.ofMillis(10))));
    assertFalse(hasHint(fake.client("other").lock("a")));
    guard.close();
    assertTrue(client.lock("a").runIfFree(ofHours(1), Guard::check));
    assertFalse(hasHint(client.lock("a")));
  }

  private static boolean hasHint(LockRequest request) {
    var error = assertThrows(NotAcquiredException.class, request::acquire);
    return error.getMessage().contains("this client already holds");
  }
}
