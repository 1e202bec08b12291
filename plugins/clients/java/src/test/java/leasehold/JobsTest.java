package leasehold;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofDays;
import static java.time.Duration.ofHours;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import leasehold.LockRequest.Task;
import leasehold.ScriptedServer.Call;
import org.junit.jupiter.api.Test;

/** What the conformance scenarios cannot order: Java's own ways to end work, and the fake. */
class JobsTest extends WithServer {
  private static final Task<IOException> THROWING =
      guard -> {
        throw new IOException("the task has failed");
      };

  private final FakeService fake = new FakeService();
  private final Client faked = fake.client();

  @Test
  void aRunHasFailedIfItsTaskSaysSoOrIsLeftInterrupted() throws Exception {
    assertEquals(Map.of("outcome", "succeeded"), reportOfRun(Guard::check));
    assertEquals(Map.of("outcome", "failed"), reportOfRun(THROWING));
    assertEquals(Map.of("outcome", "failed"), reportOfRun(Guard::fail));
    assertEquals(Map.of("outcome", "failed"), reportOfRun(_ -> Thread.currentThread().interrupt()));
  }

  @Test
  void aTaskThatClosesItsGuardHasNoOutcomeAndGivesUpTheAtLeastTime() throws Exception {
    var early = Map.of("at_least_ms", 0L);
    assertEquals(early, reportOfRun(Guard::close));
    assertEquals(early, reportOfRun(guard -> guard.closeAsync().get()));
    Task<IOException> failing =
        guard -> {
          guard.fail();
          guard.close();
        };
    assertEquals(Map.of("outcome", "failed", "at_least_ms", 0L), reportOfRun(failing));
  }

  @Test
  void aRunOfAFrameworkHasNoOutcomeByItselfAndNoTimeThatTheServiceWouldRefuse() throws Exception {
    Call release =
        releaseOf(
            () -> {
              try (JobRun run = client.lock("a").tryBeginRun(ZERO).orElseThrow()) {
                run.restartAtLeast(ofDays(401));
              }
              return null;
            });
    assertEquals(Map.of("at_least_ms", ofDays(400).toMillis()), reportIn(release));
  }

  @Test
  void eachKindOfTaskReportsItsExceptionInTheHeader() throws Exception {
    List<Callable<?>> calls =
        List.of(
            () -> client.lock("a").runIfFree(ZERO, THROWING),
            () -> {
              client.lock("a").run(THROWING);
              return null;
            },
            () -> {
              client.lockAll(List.of("a")).run(held -> THROWING.run(held.get("a")));
              return null;
            });
    for (Callable<?> call : calls) {
      Call release = releaseOf(call);
      assertEquals("failed", release.headers().get("Work-Outcome"));
      assertEquals(Map.of(), reportIn(release));
    }
  }

  @Test
  void aLeadersTermHasNoOutcome() throws Exception {
    Callable<?> term =
        () ->
            client
                .election("a")
                .lead(
                    guard -> {
                      guard.fail();
                      return List.of().getFirst();
                    });
    assertNull(releaseOf(term).headers().get("Work-Outcome"));
  }

  @Test
  void anErrorAfterALossIsNoFailureOfAPlainLock() throws Exception {
    Task<InterruptedException> task =
        guard -> {
          guard.interruptOnLoss();
          new CountDownLatch(1).await();
        };
    Call release = releaseOf(() -> client.lock("a").maxHold(ofMillis(1)).runIfFree(ZERO, task));
    assertNull(release.headers().get("Work-Outcome"));
  }

  @Test
  void withoutTheRouteForWithdrawalsAJobIsNotAskedForAgain() throws Exception {
    var begun = onThread(() -> client.lock("a").tryBeginRun(ofHours(1)).orElseThrow());
    server.next().grant();
    JobRun run = begun.get();
    onThread(Executors.callable(run::withdraw));
    server.next().answer(404, Map.of());
    Call release = server.next();
    release.confirmRelease();
    assertEquals(Map.of("outcome", "failed", "at_least_ms", 0L), reportIn(release));

    onThread(() -> client.lock("b").tryBeginRun(ofHours(1)));
    server.next();
    var closed = onThread(() -> client.close(ofMinutes(1)));
    server.next().answer(404, Map.of());
    assertTrue(closed.get());
    assertFalse(server.hasCall());
  }

  @Test
  void onlyRunIfFreeTakesTheOptionsOfAJob() {
    for (LockRequest job :
        List.of(
            faked.lock("a").period("monday"),
            faked.lock("a").untilSuccess(),
            faked.lock("a").alertAfter(ofHours(1)))) {
      assertThrows(IllegalArgumentException.class, job::acquire);
      assertThrows(IllegalArgumentException.class, job::acquireAsync);
    }
  }

  @Test
  void aWithdrawnRunIsRepeatedUntilTheServiceKnowsOfIt() throws Exception {
    var begun = onThread(() -> client.lock("a").tryBeginRun(ofHours(1)).orElseThrow());
    Call acquire = server.next();
    acquire.grant();
    JobRun run = begun.get();
    onThread(
        () -> {
          run.withdraw();
          run.close();
          return null;
        });
    server.next().answer(400, Map.of());
    Call repeat = server.next();
    assertEquals(acquire.body().text("request_id"), repeat.body().text("request_id"));
    repeat.confirmWithdrawal();
    assertTrue(client.close(ofMinutes(1)));
    assertFalse(server.hasCall());
  }

  @Test
  void aGrantThatMissesItsCallerIsNoRun() throws Exception {
    EventLoop loop = new EventLoop();
    var service = new MemoryService(loop, () -> 1, _ -> {});
    Session session = new Session(loop, new Workers(loop), service, "me", 60_000, Map::of);
    var job = new Request.Job(0, 0, Optional.of("monday"), false, OptionalLong.empty());
    var terms =
        new Request.Terms(
            "me",
            Mode.EXCLUSIVE,
            60_000,
            Map.of(),
            OptionalInt.empty(),
            OptionalLong.empty(),
            Optional.of(job));
    var options =
        new Acquisition.Options("a", terms, 0, false, Millis.FOR_EVER, List.of(), Caller.NOBODY);
    CompletableFuture<Runnable> delivery = new CompletableFuture<>();
    Acquisition call = new Acquisition(session, options, delivery::complete);
    delivery.thenRun(() -> call.result.cancel(false));
    loop.execute(call::start);
    assertTrue(call.finished.get());
    assertTrue(new Client(session).lock("a").period("monday").runIfFree(ZERO, Guard::check));
  }

  @Test
  void theFakeRunsAPeriodOnceOrUntilItHasSucceeded() throws Exception {
    assertThrows(IOException.class, () -> faked.lock("a").period("1").runIfFree(ZERO, THROWING));
    assertFalse(runs(faked.lock("a").period("1"), ZERO));
    assertTrue(runs(faked.lock("a").period("2"), ZERO));
    LockRequest repair = faked.lock("a").period("1").untilSuccess();
    assertThrows(LockLostException.class, () -> repair.runIfFree(ZERO, _ -> fake.lose("a")));
    assertTrue(runs(repair, ZERO));
    assertFalse(runs(repair, ZERO));
  }

  @Test
  void duringTheAtLeastTimeTheFakeRefusesTriesButNoWaiter() throws Exception {
    assertTrue(runs(faked.lock("a"), ofDays(6)));
    assertEquals(Set.of(), fake.held());
    assertFalse(runs(faked.lock("a"), ofMillis(1)));
    assertFalse(runs(faked.lock("a"), ZERO));
    assertTrue(runs(faked.lock("a").waitUpTo(ofHours(1)), ZERO));

    assertTrue(faked.lock("b").runIfFree(ofDays(6), Guard::close));
    assertTrue(runs(faked.lock("b"), ofDays(6)));
  }

  private static boolean runs(LockRequest request, Duration atLeast) throws InterruptedException {
    return request.runIfFree(atLeast, Guard::check);
  }

  private Map<?, ?> reportOfRun(Task<? extends Exception> task) throws Exception {
    return reportIn(releaseOf(() -> client.lock("a").runIfFree(ofHours(1), task)));
  }

  /** Grants the lock that the call asks for, and confirms its release. */
  private Call releaseOf(Callable<?> call) throws Exception {
    onThread(call);
    server.next().grant();
    Call release = server.next();
    release.confirmRelease();
    return release;
  }

  private static Map<?, ?> reportIn(Call release) {
    Map<?, ?> fields = (Map<?, ?>) release.body().value();
    fields.keySet().removeAll(Set.of("resource", "token"));
    return fields;
  }
}
