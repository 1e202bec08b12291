package leasehold;

import static java.time.Duration.ofHours;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class AsyncCallsTest extends WithServer {
  @Test
  void aCancelledFutureLeavesTheLine() throws Exception {
    var guard = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    var wait = server.next();
    guard.cancel(false);
    var withdraw = server.next();
    withdraw.confirmWithdrawal();
    for (String field : List.of("client_id", "request_id", "resource")) {
      assertEquals(wait.body().text(field), withdraw.body().text(field));
    }
  }

  @Test
  void aFutureThatTimesOutWithdrawsItsRequest() throws Exception {
    var guard = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    server.next();
    failure(TimeoutException.class, guard.orTimeout(1, TimeUnit.MILLISECONDS));
    server.next().confirmWithdrawal();
    assertTrue(client.close(ofMinutes(1)));
  }

  @Test
  void closeSaysThatACleanUpHasFailed() throws Exception {
    client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
    server.next();
    var freed = onThread(() -> client.close(ofMinutes(1)));
    server.next().refuse(403, "forbidden");
    assertFalse(freed.get());
  }

  @Test
  void aStageThatBlocksStopsNeitherRenewalsNorOtherFutures() throws Exception {
    Semaphore gate = new Semaphore(0);
    client.lock("a").acquireAsync().thenRun(gate::acquireUninterruptibly);
    server.next().grantAndExpectRenewal();
    server.next().confirmRenewal();

    var other = client.lock("b").acquireAsync();
    server.next().grant();
    assertEquals("b", other.get().resource());
    gate.release();
  }

  @Test
  void aThousandWaitersStartFewThreads() throws Exception {
    Client locks = new FakeService().client();
    Guard first = locks.lock("a").acquire();
    var threads = ManagementFactory.getThreadMXBean();
    long before = threads.getTotalStartedThreadCount();
    LockRequest request = locks.lock("a").waitUpTo(ofHours(1));
    var turns =
        Stream.generate(() -> request.acquireAsync().thenCompose(Guard::closeAsync))
            .limit(1_000)
            .toList();
    first.close();
    Futures.all(turns).get();
    long started = threads.getTotalStartedThreadCount() - before;
    assertTrue(started <= 20, started + " threads");
  }

  @Test
  void aProgramThatEndsRightAfterACancellationCleansUp() throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    String classes = System.getProperty("java.class.path");
    Process program =
        new ProcessBuilder(java, "-cp", classes, CancelAndExit.class.getName(), server.url())
            .start();
    try {
      server.next();
      program.getOutputStream().close();
      server.next().refuse(404, "not_found");
      server.next().answer(200, Map.of("cancelled", false));
      server.next().grant();
      server.next().confirmRelease();
      assertEquals(0, program.waitFor());
    } finally {
      program.destroyForcibly();
    }
  }

  static final class CancelAndExit {
    public static void main(String[] arguments) throws IOException {
      Client client = Client.builder().servers(arguments[0]).build();
      var guard = client.lock("a").waitUpTo(ofHours(1)).acquireAsync();
      System.in.read();
      guard.cancel(false);
      System.exit(0);
    }
  }
}
