package leasehold;

import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class SemaphoreTest extends WithServer {
  private final FakeService fake = new FakeService();
  private final Client locks = fake.client();

  @Test
  void aWaiterGetsTheLowestFreeSlot() throws Exception {
    LockRequest pool = locks.lock("pool").permits(2);
    Guard first = pool.acquire();
    assertEquals(1, pool.acquire().slot());
    var full = assertThrows(NotAcquiredException.class, pool::acquire);
    assertFalse(full.getMessage().contains("reentrant"));
    var waiter = pool.waitUpTo(ofHours(1)).acquireAsync();
    first.close();
    assertEquals(0, waiter.get().slot());
  }

  @Test
  void aPlainReaderCountsAndHasNoSlot() throws Exception {
    Guard reader = locks.lock("pool").shared().acquire();
    assertThrows(IllegalStateException.class, reader::slot);
    assertEquals(Optional.empty(), locks.lock("pool").permits(1).tryAcquire());
  }

  @Test
  void theHolderOfAllPermitsCannotWaitForAnother() throws Exception {
    LockRequest pool = locks.lock("pool").permits(2).waitUpTo(ofHours(1));
    Guard first = pool.acquire();
    Guard second = pool.holding(first).acquire();
    var error = assertThrows(NotAcquiredException.class, pool.holding(first, second)::acquire);
    assertEquals("would_deadlock", error.code());
  }

  @Test
  void permitsAreBounded() {
    for (int permits : List.of(-1, 0, 1_025)) {
      assertThrows(IllegalArgumentException.class, () -> locks.lock("pool").permits(permits));
    }
  }

  @Test
  void aGrantWithoutAFittingSlotIsNotUsed() throws Exception {
    var call = client.lock("pool").permits(2).acquireAsync();
    server.next().grant(Map.of("mode", "shared"));
    server.next().grant(Map.of("mode", "shared", "slot", 2));
    var last = server.next();
    assertEquals(2, last.body().number("permits"));
    last.grant(Map.of("mode", "shared", "slot", 1));
    assertEquals(1, call.get().slot());
  }
}
