package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofMillis;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Lets the conformance runner drive this client. */
final class Driver {
  private static final Map<Class<?>, String> KINDS =
      Map.of(
          NotAcquiredException.class, "not_acquired",
          DeniedException.class, "denied",
          UnavailableException.class, "unavailable",
          LockLostException.class, "lost",
          IllegalArgumentException.class, "invalid",
          InterruptedException.class, "cancelled",
          CancellationException.class, "cancelled",
          TimeoutException.class, "cancelled");
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final Logger LOGGER = Logger.getLogger("leasehold");

  private interface Blocking {
    void run() throws Exception;
  }

  private final Client client;
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Map<String, Guard> guards = new ConcurrentHashMap<>();
  private final Map<String, Future<?>> acquires = new HashMap<>();

  /** Work that stops at a loss closes its guard, and the order to release reports that outcome. */
  private final Map<String, CompletableFuture<Void>> closes = new ConcurrentHashMap<>();

  private Driver(Client client) {
    this.client = client;
  }

  public static void main(String[] arguments) {
    // An application may fill the common pool.
    for (int n = 0; n < ForkJoinPool.getCommonPoolParallelism(); n++) {
      ForkJoinPool.commonPool().execute(new Semaphore(0)::acquireUninterruptibly);
    }
    LOGGER.setLevel("1".equals(System.getenv("LOG")) ? Level.ALL : Level.SEVERE);
    Logger.getLogger("").getHandlers()[0].setLevel(Level.ALL);
    Client.Builder builder =
        Client.builder().timeout(ofMillis(Long.parseLong(System.getenv("TIMEOUT_MS"))));
    Optional.ofNullable(System.getenv("PROXY")).ifPresent(builder::proxy);
    Driver driver = new Driver(builder.build());
    new BufferedReader(new InputStreamReader(System.in, UTF_8))
        .lines()
        .map(Json::parse)
        .forEach(order -> attempt(order, () -> driver.obey(order)));
    System.exit(0);
  }

  private void obey(Json order) {
    switch (order.text("op")) {
      case "acquire" -> acquires.put(order.text("id"), acquire(order));
      case "cancel" -> acquires.get(order.text("id")).cancel(true);
      case "release" -> release(order);
      case "state" -> state(order);
      case "once" -> onThread(order, () -> once(order));
      case "close" -> onThread(order, () -> close(order));
      case "cycles" -> onThread(order, () -> cycles(order));
      case "clock" -> say(order, "clock", Map.of("boot_ms", Moment.now().boot()));
      default -> say(order, "unsupported", Map.of());
    }
  }

  private LockRequest request(Json order) {
    Guard[] holding =
        order.list("holding").stream().map(id -> guards.get(id.value())).toArray(Guard[]::new);
    LockRequest request =
        client
            .lock(order.text("resource"))
            .ttl(ofMillis(order.number("ttl_ms")))
            .waitUpTo(ofMillis(order.number("wait_ms")))
            .holding(holding);
    if (order.number("max_hold_ms") > 0) {
      request.maxHold(ofMillis(order.number("max_hold_ms")));
    }
    if (order.is("shared")) {
      request.shared();
    }
    if (order.is("shed_early")) {
      request.shedEarly();
    }
    return request;
  }

  private Future<?> acquire(Json order) {
    long deadlineMs = order.number("deadline_ms");
    if (!order.is("many") && deadlineMs == 0) {
      return onThread(order, () -> onAcquired(order, request(order).acquire()));
    }
    CompletableFuture<Guard> future = request(order).acquireAsync();
    if (deadlineMs > 0) {
      future.orTimeout(deadlineMs, TimeUnit.MILLISECONDS);
    }
    reportFailure(order, future.thenAccept(guard -> onAcquired(order, guard)));
    return future;
  }

  private void onAcquired(Json order, Guard guard) {
    guards.put(order.text("id"), guard);
    closes.remove(order.text("id"));
    say(order, "acquired", Map.of("token", guard.token(), "headers", guard.headers()));
    guard.onLost(
        why -> {
          if (!order.is("hangs")) {
            closes.computeIfAbsent(order.text("id"), id -> guard.closeAsync());
          }
          say(order, "lost", Map.of("detail", why.getMessage()));
        });
  }

  private void release(Json order) {
    String id = order.text("id");
    Guard guard = guards.get(id);
    boolean isAsync = acquires.get(id) instanceof CompletableFuture;
    closes.computeIfAbsent(
        id,
        key -> isAsync ? guard.closeAsync() : CompletableFuture.runAsync(guard::close, threads));
    var closed = closes.get(id).whenComplete((done, error) -> closes.remove(id));
    reportFailure(order, closed.thenRun(() -> say(order, "released", Map.of())));
  }

  private void state(Json order) {
    Guard guard = guards.get(order.text("id"));
    long endMs = Moment.steadyMs() + order.number("spin_ms");
    while (Moment.steadyMs() < endMs) {
      Thread.onSpinWait();
    }
    String state = guard.state().name().toLowerCase(Locale.ROOT);
    say(order, "state", Map.of("state", state, "remaining_ms", guard.remaining().toMillis()));
  }

  private void once(Json order) throws InterruptedException {
    boolean ran = request(order).runIfFree(ofMillis(order.number("at_least_ms")), Guard::check);
    say(order, "ran", Map.of("ran", ran));
  }

  private void close(Json order) {
    say(order, "closed", Map.of("freed", client.close(ofMillis(order.number("timeout_ms")))));
  }

  private void cycles(Json order) throws InterruptedException, ExecutionException {
    Callable<Void> work =
        () -> {
          String resource = order.text("resource") + "/" + Thread.currentThread().getName();
          for (int n = 0; n < order.number("cycles"); n++) {
            client.lock(resource).acquire().close();
          }
          return null;
        };
    for (Future<Void> done :
        threads.invokeAll(Collections.nCopies((int) order.number("workers"), work))) {
      done.get();
    }
    say(order, "cycled", Map.of());
  }

  private Future<?> onThread(Json order, Blocking work) {
    return threads.submit(() -> attempt(order, work));
  }

  private static void attempt(Json order, Blocking work) {
    try {
      work.run();
    } catch (Exception error) {
      sayFailed(order, error);
    }
  }

  private static void reportFailure(Json order, CompletableFuture<Void> work) {
    work.exceptionally(
        error -> {
          sayFailed(order, Futures.unwrap(error));
          return null;
        });
  }

  private static void sayFailed(Json order, Throwable error) {
    String code = error instanceof LeaseholdException known ? known.code() : "";
    List<String> holders = error instanceof NotAcquiredException held ? held.holders() : List.of();
    String kind = KINDS.getOrDefault(error.getClass(), "other");
    say(
        order,
        "failed",
        Map.of("kind", kind, "code", code, "holders", holders, "detail", error.toString()));
  }

  private static void say(Json order, String event, Map<String, ?> more) {
    Map<String, Object> line = new HashMap<>(more);
    line.put("id", order.text("id"));
    line.put("event", event);
    OUT.println(Json.write(line));
  }
}
