package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class LeftoversTest {
  private final EventLoop loop = new EventLoop();
  private final Leftovers leftovers = new Leftovers(loop);
  private final BlockingQueue<String> tried = new LinkedBlockingQueue<>();

  @AfterEach
  void stop() {
    loop.execute(leftovers::close);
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
