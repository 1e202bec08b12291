package leasehold;

import static java.time.Duration.ofMillis;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;

/** Lets the conformance runner drive this client. */
final class Driver {
  private static final Map<Class<?>, String> KINDS =
      Map.of(
          NotAcquiredException.class, "not_acquired",
          DeniedException.class, "denied",
          UnavailableException.class, "unavailable",
          LockLostException.class, "lost",
          IllegalArgumentException.class, "invalid",
          InterruptedException.class, "cancelled");
  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);
  private static final ExecutorService THREADS = Executors.newCachedThreadPool();
  private static final Map<String, Guard> GUARDS = new ConcurrentHashMap<>();
  private static final Client CLIENT =
      Client.builder().timeout(ofMillis(Long.parseLong(System.getenv("TIMEOUT_MS")))).build();

  private Driver() {}

  public static void main(String[] arguments) {
    // An application may fill the common pool.
    for (int n = 0; n < ForkJoinPool.getCommonPoolParallelism(); n++) {
      ForkJoinPool.commonPool().execute(new Semaphore(0)::acquireUninterruptibly);
    }
    Map<String, Future<?>> running = new HashMap<>();
    var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines();
    for (Json order : (Iterable<Json>) lines.map(Json::parse)::iterator) {
      if (order.text("op").equals("cancel")) {
        running.get(order.text("id")).cancel(true);
      } else {
        running.put(order.text("id"), THREADS.submit(() -> answer(order)));
      }
    }
    System.exit(0);
  }

  private static void say(Json order, String event, Map<String, ?> more) {
    Map<String, Object> line = new HashMap<>(more);
    line.putAll(Map.of("id", order.text("id"), "event", event));
    OUT.println(Json.write(line));
  }

  private static void answer(Json order) {
    try {
      obey(order);
    } catch (Exception error) {
      String code = error instanceof LeaseholdException known ? known.code() : "";
      List<String> holders = error instanceof NotAcquiredException held ? held.holders() : List.of();
      String kind = KINDS.getOrDefault(error.getClass(), "other");
      say(order, "failed", Map.of("kind", kind, "code", code, "holders", holders, "detail", "" + error));
    }
  }

  private static LockRequest request(Json order) {
    LockRequest request = CLIENT.lock(order.text("resource")).ttl(ofMillis(order.number("ttl_ms")));
    request.waitUpTo(ofMillis(order.number("wait_ms")));
    if (order.number("max_hold_ms") > 0) {
      request.maxHold(ofMillis(order.number("max_hold_ms")));
    }
    request = order.is("shared") ? request.shared() : request;
    return order.is("shed_early") ? request.shedEarly() : request;
  }

  private static void obey(Json order) throws Exception {
    Guard guard = GUARDS.get(order.text("id"));
    switch (order.text("op")) {
      case "acquire" -> {
        guard = request(order).acquire();
        GUARDS.put(order.text("id"), guard);
        guard.onLost(why -> say(order, "lost", Map.of("detail", why.getMessage())));
        say(order, "acquired", Map.of("token", guard.token(), "headers", guard.headers()));
      }
      case "release" -> {
        guard.close();
        say(order, "released", Map.of());
      }
      case "state" -> {
        for (long end = Moment.steadyMs() + order.number("spin_ms"); Moment.steadyMs() < end; ) {
          Thread.onSpinWait();
        }
        String state = guard.state().name().toLowerCase(Locale.ROOT);
        say(order, "state", Map.of("state", state, "remaining_ms", guard.remaining().toMillis()));
      }
      case "once" -> {
        boolean ran = request(order).runIfFree(ofMillis(order.number("at_least_ms")), Guard::check);
        say(order, "ran", Map.of("ran", ran));
      }
      case "clock" -> say(order, "clock", Map.of("boot_ms", Moment.now().boot()));
      case "cycles" -> {
        Callable<Object> work =
            () -> {
              for (int n = 0; n < order.number("cycles"); n++) {
                CLIENT.lock(order.text("resource") + "/" + Thread.currentThread().getName()).acquire().close();
              }
              return null;
            };
        for (Future<Object> done : THREADS.invokeAll(Collections.nCopies((int) order.number("workers"), work))) {
          done.get();
        }
        say(order, "cycled", Map.of());
      }
      default -> say(order, "unsupported", Map.of());
    }
  }
}
