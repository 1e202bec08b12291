package leasehold;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

class SlowRenewalsTest extends WithServer {
  @Test
  void anAnswerCountsAfterTheNextAttemptHasLeft() throws Exception {
    var acquired = client.lock("a").acquireAsync();
    server.next().grant(Map.of("ttl_ms", 15_000, "valid_for_ms", 10_000));
    Guard guard = acquired.get();
    var first = server.next();
    var second = server.next();
    var renewed = Map.of("renewed", Map.of("valid_for_ms", 3_600_000));
    first.answer(200, Map.of("results", List.of(renewed)));
    // Its pool was retired, so the connection closes when the answer is read.
    server.awaitHangUp(first);

    // An answer that comes later is also handled later.
    held(client);
    assertTrue(guard.remaining().toMinutes() > 0);
    // The service must not give up on the request before the client does.
    assertEquals("15000", second.headers().get("Leasehold-Timeout-Ms"));
  }

  @Test
  void lateAttemptsAreBoundedAndEndWithTheLock() throws Exception {
    EventLoop loop = new EventLoop();
    SilentService service = new SilentService(loop);
    Keeper keeper = new Keeper(loop, service, new Leftovers(loop));
    Grant grant = new Grant("a", "me", Mode.EXCLUSIVE, 1, 900_000, 600_000, OptionalInt.empty());
    var granted = new Service.Answer<>(grant, new Moment(-1, 0, 0));
    loop.execute(() -> keeper.keep(granted, Millis.FOR_EVER));

    var oldest = service.nextAttempt();
    var second = service.nextAttempt();
    for (int n = 0; n < Keeper.LATE_BATCHES_MAX; n++) {
      service.nextAttempt();
    }
    assertTrue(oldest.isCancelled());
    assertFalse(second.isDone());

    keeper.abandonAll();
    assertTrue(CompletableFuture.supplyAsync(second::isCancelled, loop).get());
  }

  /** It answers nothing, and its clock moves only from attempt to attempt. */
  private static final class SilentService implements Service {
    private record Pending(CompletableFuture<?> answer, Consumer<Throwable> onLate) {}

    private final EventLoop loop;
    private final BlockingQueue<Pending> attempts = new LinkedBlockingQueue<>();
    private Pending last;
    private volatile long nowMs;

    SilentService(EventLoop loop) {
      this.loop = loop;
    }

    /** Makes the last attempt late, and skips the backoff. */
    CompletableFuture<?> nextAttempt() throws InterruptedException {
      Pending late = last;
      if (late != null) {
        loop.execute(
            () -> {
              late.onLate().accept(new UnavailableException("silence"));
              nowMs += 1_000;
            });
      }
      last = attempts.take();
      return last.answer();
    }

    @Override
    public <T> CompletableFuture<Answer<T>> attempt(
        Request<T> request, long patienceMs, long limitMs, Consumer<Throwable> onLate) {
      CompletableFuture<Answer<T>> answer = new CompletableFuture<>();
      attempts.add(new Pending(answer, onLate));
      return answer;
    }

    @Override
    public <T> CompletableFuture<Answer<T>> attempt(Request<T> request, long patienceMs) {
      return new CompletableFuture<>();
    }

    @Override
    public <T> CompletableFuture<Answer<T>> call(Source<T> source, long untilMs, long patienceMs) {
      return new CompletableFuture<>();
    }

    @Override
    public Moment now() {
      return new Moment(nowMs, 0, 0);
    }
  }
}
