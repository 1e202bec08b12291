package leasehold;

import static java.time.Duration.ofHours;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static leasehold.WithServer.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A caller that gives up on a stage leaves no lock behind, and takes none from running work. */
class DerivedStagesTest {
  private final FakeService fake = new FakeService();
  private final Client locks = fake.client();
  private final LockRequest request = locks.lock("a").waitUpTo(ofHours(1));

  /** The queue of a busy executor. The test runs its tasks. */
  private final BlockingQueue<Runnable> queued = new LinkedBlockingQueue<>();

  @AfterEach
  void stop() {
    locks.close(Duration.ZERO);
  }

  @Test
  void aStageThatEndsDuringTheWaitEndsIt() throws Exception {
    List<Consumer<CompletableFuture<Void>>> ways =
        List.of(
            stage -> failure(TimeoutException.class, stage.orTimeout(1, MILLISECONDS)),
            stage -> stage.completeOnTimeout(null, 1, MILLISECONDS).join(),
            stage -> stage.cancel(false),
            stage -> stage.thenRun(() -> {}).exceptionally(error -> null).cancel(false),
            stage -> {
              var timer = new CompletableFuture<Void>();
              stage.acceptEither(timer, nothing -> {});
              timer.complete(null);
            });
    for (var giveUp : ways) {
      Guard holder = request.acquire();
      var wait = request.acquireAsync();
      giveUp.accept(wait.thenAccept(Guard::close));
      holder.close();
      assertThrows(CancellationException.class, wait::get);
    }
    request.acquire().close();
  }

  @Test
  void aGrantDuringTheHandlerOfACancellationIsReleased() throws Exception {
    Guard holder = request.acquire();
    var wait = request.acquireAsync();
    var stage = wait.thenAccept(Guard::close);
    var ended = CompletableFuture.allOf(wait).exceptionally(error -> null);
    stage.exceptionally(
        error -> {
          holder.close();
          return ended.join();
        });
    stage.cancel(false);
    assertTrue(wait.isCancelled());
    request.acquire().close();
  }

  @Test
  void aCancelledStageEndsTheWaitForSeveralLocks() throws Exception {
    locks.lock("b").acquire();
    var wait = locks.lockAll(List.of("a", "b")).waitUpTo(ofHours(1)).acquireAsync();
    wait.thenAccept(MultiGuard::close).cancel(false);
    assertTrue(wait.isCancelled());
    request.acquire().close();
  }

  @Test
  void aCancelledStageEndsALeadership() throws Exception {
    var leads = new CompletableFuture<Void>();
    var call =
        locks
            .election("a")
            .leadAsync(
                guard -> {
                  leads.complete(null);
                  return queued.take();
                });
    leads.get();
    call.thenRun(() -> {}).cancel(false);
    assertTrue(call.isCancelled());
    request.acquire().close();
  }

  @Test
  void aStageThatIsCancelledAfterTheGrantStillGetsTheGuard() throws Exception {
    List<Function<CompletableFuture<Guard>, CompletableFuture<?>>> stages =
        List.of(
            wait -> wait.thenAcceptAsync(Guard::close, queued::add),
            wait -> wait.thenApplyAsync(DerivedStagesTest::close, queued::add),
            wait -> wait.thenComposeAsync(guard -> completedFuture(close(guard)), queued::add),
            wait -> wait.handleAsync((guard, error) -> close(guard), queued::add),
            wait -> wait.whenCompleteAsync((guard, error) -> guard.close(), queued::add),
            wait -> wait.thenApplyAsync(guard -> guard, queued::add).thenAccept(Guard::close));
    for (var attach : stages) {
      var stage = attach.apply(request.acquireAsync());
      Runnable task = queued.take();
      assertTrue(stage.cancel(false));
      task.run();
      assertEquals(Set.of(), fake.held());
    }
  }

  @Test
  void aCancelledStageThatTakesNoGuardIsSkipped() throws Exception {
    var reported = new CompletableFuture<Long>();
    var wait = request.acquireAsync();
    wait.get();
    wait.thenApplyAsync(DerivedStagesTest::close, queued::add)
        .thenAccept(reported::complete)
        .cancel(false);
    queued.take().run();
    assertFalse(reported.isDone());
  }

  @Test
  void aTimeOutDuringTheWorkLeavesItTheLock() throws Exception {
    var began = new CompletableFuture<Guard>();
    var mayEnd = new CompletableFuture<Void>();
    var stage =
        request
            .acquireAsync()
            .thenAcceptAsync(
                guard -> {
                  try (guard) {
                    began.complete(guard);
                    mayEnd.join();
                  }
                });
    Guard guard = began.get();
    failure(TimeoutException.class, stage.orTimeout(1, MILLISECONDS));
    assertEquals(Set.of("a"), fake.held());
    guard.check();
    mayEnd.complete(null);
    request.acquire().close();
  }

  @Test
  void aLongChainGetsTheLockAndKeepsIt() throws Exception {
    Guard holder = request.acquire();
    var chain = request.acquireAsync().orTimeout(1, HOURS);
    for (int i = 0; i < 5_000; i++) {
      chain = chain.thenCompose(CompletableFuture::completedFuture);
    }
    holder.close();
    chain.get().check();
    assertEquals(Set.of("a"), fake.held());
  }

  @Test
  void aStageSeesARefusalAsItIs() throws Exception {
    fake.refuse("a");
    var error = request.acquireAsync().handle((guard, refusal) -> refusal);
    assertInstanceOf(NotAcquiredException.class, error.get());
  }

  private static long close(Guard guard) {
    guard.close();
    return guard.token();
  }
}
