package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Nesting, loss and shutdown, which are the same code with the fake and with a real service. */
class GuardTest {
  private final FakeService fake = new FakeService();
  private final Client client = fake.client();
  private final LockRequest briefWait = client.lock("a").waitUpTo(ofMillis(1));

  @AfterEach
  void stop() {
    client.close(Duration.ZERO);
  }

  @Test
  void aLockInsideItselfFailsAtOnce() throws Exception {
    client
        .lock("a")
        .run(
            outer -> {
              client
                  .lock("b")
                  .run(inner -> assertEquals("would_deadlock", refusal(briefWait).code()));
              assertEquals("would_deadlock", refusal(briefWait).code());
              NotAcquiredException withoutWait = refusal(client.lock("a"));
              assertEquals(List.of("fake"), withoutWait.holders());
              assertTrue(withoutWait.getMessage().contains("not reentrant"));
              assertFalse(client.lock("a").runIfFree(Duration.ZERO, Guard::check));
              assertFalse(briefWait.runIfFree(Duration.ZERO, Guard::check));
              assertTrue(briefWait.tryAcquire().isEmpty());
              assertTrue(client.lockAll(List.of("a")).waitUpTo(ofMillis(1)).tryAcquire().isEmpty());
            });
    briefWait.run(Guard::check);
  }

  @Test
  void readersNest() throws Exception {
    LockRequest read = client.lock("a").shared();
    read.run(outer -> read.run(inner -> assertNotEquals(outer.token(), inner.token())));
  }

  @Test
  void whatATaskMerelyStartsIsInnocent() throws Exception {
    client
        .lock("a")
        .run(
            guard -> {
              assertEquals(
                  "wait_timeout", WithServer.onThread(() -> refusal(briefWait)).get().code());
              assertEquals(
                  "wait_timeout",
                  WithServer.failure(NotAcquiredException.class, briefWait.acquireAsync()).code());
            });
  }

  @Test
  void aGuardFromAcquireCountsOnlyIfItIsNamedAndHeld() throws Exception {
    try (Guard guard = client.lock("a").acquire()) {
      assertEquals("wait_timeout", refusal(briefWait).code());
      assertEquals("would_deadlock", refusal(briefWait.holding(guard)).code());
    }
    briefWait.run(Guard::check);
  }

  @Test
  void aLossInterruptsTheWorkerThatAsksForIt() throws Exception {
    var worker =
        WithServer.onThread(
            () ->
                client
                    .lock("a")
                    .runIfFree(
                        Duration.ZERO,
                        guard -> {
                          guard.interruptOnLoss();
                          fake.lose("a");
                          new CountDownLatch(1).await();
                        }));
    var interrupt = WithServer.failure(InterruptedException.class, worker);
    assertInstanceOf(LockLostException.class, interrupt.getSuppressed()[0]);
  }

  @Test
  void aCallbackThatBlocksDelaysNoOther() throws Exception {
    Guard guard = client.lock("a").acquire();
    Semaphore gate = new Semaphore(0);
    CountDownLatch called = new CountDownLatch(2);
    for (int n = 0; n < 2; n++) {
      guard.onLost(
          why -> {
            called.countDown();
            gate.acquireUninterruptibly();
          });
    }
    fake.lose("a");
    assertTrue(called.await(1, TimeUnit.MINUTES));
    gate.release(2);
  }

  @Test
  void theLongestHoldFreesTheLockOfWorkThatHangs() throws Exception {
    Guard hung = client.lock("a").maxHold(ofMillis(1)).acquire();
    client.lock("a").waitUpTo(ofMinutes(1)).run(Guard::check);
    assertThrows(LockLostException.class, hung::close);
  }

  @Test
  void closeEndsWaitsAndFreesALockOnceItsWorkHasEnded() throws Exception {
    Guard guard = client.lock("a").acquire();
    var waiter = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    CompletableFuture<LockLostException> loss = new CompletableFuture<>();
    guard.onLost(loss::complete);
    var freed = WithServer.onThread(() -> client.close(ofMinutes(1)));
    loss.get();
    WithServer.failure(UnavailableException.class, waiter);
    assertThrows(UnavailableException.class, client.lock("b")::acquire);
    assertEquals(Set.of("a"), fake.held());

    assertThrows(LockLostException.class, guard::close);
    assertTrue(freed.get());
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void closeNeverFreesALockUnderWork() throws Exception {
    client.lock("a").acquire();
    assertFalse(client.close(ofMillis(1)));
    assertFalse(client.close(ofHours(1)));
    assertEquals(Set.of("a"), fake.held());
  }

  /** Otherwise it deadlocks with a shutdown, which holds the session and needs the keeper. */
  @Test
  void aCallThatMissedItsGrantEndsOutsideTheKeepersMonitor() throws Exception {
    EventLoop loop = new EventLoop();
    Service service = new MemoryService(loop, () -> 1, grant -> {});
    Session session = new Session(loop, new Workers(loop), service, "me", 60_000, Map::of);
    var terms =
        new Request.Terms(
            "me",
            Mode.EXCLUSIVE,
            60_000,
            Map.of(),
            OptionalInt.empty(),
            OptionalLong.empty(),
            Optional.empty());
    var options =
        new Acquisition.Options("a", terms, 0, false, Millis.FOR_EVER, List.of(), Caller.NOBODY);
    CompletableFuture<Runnable> delivery = new CompletableFuture<>();
    Acquisition call = new Acquisition(session, options, delivery::complete);
    delivery.thenRun(() -> call.result.cancel(false));
    var heldMonitor = call.finished.thenApply(freed -> Thread.holdsLock(session.keeper));
    loop.execute(call::start);
    assertFalse(heldMonitor.get());
  }

  @Test
  void noCancellationLeavesAGrantWheneverItComes() throws Exception {
    LockRequest request = client.lock("a").waitUpTo(ofHours(1));
    for (int n = 0; n < 200; n++) {
      var guard = request.acquireAsync();
      if (n % 2 == 0) {
        // The grant is then made, and on its way to the future.
        fake.held();
      }
      if (!guard.cancel(false)) {
        guard.get().close();
      }
    }
    assertTrue(client.close(ofMinutes(1)));
    assertEquals(Set.of(), fake.held());
  }

  private static NotAcquiredException refusal(LockRequest request) {
    return assertThrows(NotAcquiredException.class, request::acquire);
  }
}
