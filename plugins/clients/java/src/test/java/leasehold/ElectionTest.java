package leasehold;

import static java.time.Duration.ofHours;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;

class ElectionTest extends WithServer {
  private final FakeService fake = new FakeService();
  private final Client locks = fake.client();
  private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
  private final Semaphore mayEnd = new Semaphore(0);

  @Test
  void theCallEndsWithTheResultOrErrorOfTheTask() throws Exception {
    Map<String, String> metadata = Map.of("zone", "b");
    Election election = locks.election("a").metadata(metadata);
    assertEquals(
        Optional.of(new Leader("fake", 1, metadata)),
        election.lead(guard -> locks.leader("a").orElseThrow()));
    for (Exception error : List.of(new IOException(), new LockLostException("another lock"))) {
      Election.Task<Void, Exception> failing =
          guard -> {
            throw error;
          };
      assertSame(error, assertThrows(Exception.class, () -> election.lead(failing)));
    }
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void afterALossItStandsAgainOnceTheTaskHasEnded() throws Exception {
    var call = locks.election("a").leadAsync(this::stopSlowly);
    assertEquals("term 1", events.take());
    fake.lose("a");
    assertEquals("interrupted", events.take());
    fake.client("other").lock("a").acquire().close();
    mayEnd.release(2);
    assertEquals("term 3", events.take());
    assertTrue(locks.close(ofHours(1)));
    assertEquals(Optional.empty(), call.get());
    assertEquals(Set.of(), fake.held());
  }

  @Test
  void aCancellationHandsOverOnceTheTaskHasEnded() throws Exception {
    var call = locks.election("a").leadAsync(this::stopSlowly);
    assertEquals("term 1", events.take());
    var standby = fake.client("standby").election("a").leadAsync(Guard::token);
    call.cancel(false);
    assertEquals("interrupted", events.take());
    assertEquals(1, locks.leader("a").orElseThrow().token());
    mayEnd.release();
    assertEquals(Optional.of(2L), standby.get());
  }

  @Test
  void itStandsAgainUntilAnErrorLasts() throws Exception {
    var call = client.election("a").leadAsync(Guard::token);
    server.next().refuse(429, "shed");
    server.next().refuse(409, "held");
    var last = server.next();
    assertEquals(Map.of("leasehold.election", "true"), last.body().pairs("metadata"));
    last.refuse(403, "forbidden");
    failure(DeniedException.class, call);
  }

  @Test
  void aServerThatIsNotLeaseholdEndsTheCall() throws Exception {
    var call = client.election("a").leadAsync(Guard::token);
    server.next().answer(404, Map.of());
    failure(UnavailableException.class, call);
  }

  @Test
  void aReaderDoesNotLead() throws Exception {
    locks.lock("a").shared().acquire();
    assertEquals(Optional.empty(), locks.leader("a"));
  }

  @Test
  void aForeignAnswerDoesNotMeanNobody() throws Exception {
    var call = client.leaderAsync("a&b +");
    var first = server.next();
    assertEquals("GET /v1/lock?resource=a%26b%20%2B HTTP/1.1", first.line());
    first.answer(200, Map.of("resource", "other", "holders", List.of()));
    server.next().answer(200, Map.of("resource", "a&b +"));
    failure(UnavailableException.class, call);
  }

  private String stopSlowly(Guard guard) {
    events.add("term " + guard.token());
    assertThrows(InterruptedException.class, new Semaphore(0)::acquire);
    events.add("interrupted");
    mayEnd.acquireUninterruptibly();
    return "stopped";
  }
}
