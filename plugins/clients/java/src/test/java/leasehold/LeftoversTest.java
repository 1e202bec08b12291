package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class LeftoversTest extends WithServer {
  private final EventLoop loop = new EventLoop();
  private final Leftovers leftovers = new Leftovers(loop);
  private final BlockingQueue<String> tried = new LinkedBlockingQueue<>();

  @AfterEach
  void stopLeftovers() {
    loop.execute(leftovers::close);
  }

  @Test
  void aReleaseAtAWrongRouteIsNoLossAndIsRepeated() throws Exception {
    Runnable close = held(client)::close;
    var closed = onThread(Executors.callable(close));
    server.next().refuse(404, "not_found");
    closed.get();
    server.next().refuse(404, "not_found");
    server.next().confirmRelease();
    assertTrue(client.close(Duration.ofMinutes(1)));
  }

  @Test
  void anEntryThatFailsGoesToTheBack() throws Exception {
    loop.execute(
        () -> {
          add("stuck", CompletableFuture.failedFuture(new UnavailableException("down")));
          add("other", CompletableFuture.completedFuture(true));
        });
    assertEquals("stuck", tried.take());
    assertEquals("other", tried.take());
    assertEquals("stuck", tried.take());
  }

  @Test
  void anAttemptThatRunsOutOfMemoryIsRepeated() throws Exception {
    Semaphore faults = new Semaphore(1);
    Supplier<CompletableFuture<?>> starved =
        () -> {
          if (faults.tryAcquire()) {
            throw new OutOfMemoryError("for the test");
          }
          return CompletableFuture.completedFuture(true);
        };
    loop.execute(
        () -> {
          add("first", CompletableFuture.completedFuture(true));
          leftovers.add("starved", starved);
          add("last", CompletableFuture.completedFuture(true));
        });
    assertEquals("first", tried.take());
    assertEquals("last", tried.take());
  }

  @Test
  void aFullQueueTakesNoMore() throws Exception {
    for (int n = 0; n < Leftovers.ENTRIES_MAX; n++) {
      loop.execute(() -> add("a", new CompletableFuture<>()));
    }
    assertFalse(
        CompletableFuture.supplyAsync(() -> add("b", new CompletableFuture<>()), loop).get());
  }

  private boolean add(String resource, CompletableFuture<?> outcome) {
    return leftovers.add(
        resource,
        () -> {
          tried.add(resource);
          return outcome;
        });
  }
}
