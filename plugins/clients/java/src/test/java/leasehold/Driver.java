package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofMillis;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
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
import java.util.function.Consumer;
import java.util.function.Supplier;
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

  /** A tracing library keeps its context like this. */
  private static final ThreadLocal<String> TRACE = ThreadLocal.withInitial(() -> "");

  private interface Blocking {
    void run() throws Exception;
  }

  /** What the task of the order {@code once} throws if it is told to fail. */
  private static final class OrderedFailure extends Exception {
    private static final long serialVersionUID = 1;
  }

  /** What the orders need of one lock or of several. */
  private record Held(
      String trace,
      List<Guard> guards,
      Supplier<Guard.State> state,
      Supplier<Duration> remaining,
      Runnable close,
      Supplier<CompletableFuture<Void>> closeAsync) {}

  private final Client client;
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Map<String, Held> locks = new ConcurrentHashMap<>();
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
    builder.callHeaders(
        () -> TRACE.get().isEmpty() ? Map.of() : Map.of("traceparent", TRACE.get()));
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
      case "lead" -> acquires.put(order.text("id"), onThread(order, () -> lead(order)));
      case "leader" -> onThread(order, () -> leader(order));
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
    LockRequest request =
        client
            .lock(order.text("resource"))
            .ttl(ofMillis(order.number("ttl_ms")))
            .waitUpTo(ofMillis(order.number("wait_ms")))
            .holding(holding(order));
    if (has(order, "permits")) {
      request.permits(permits(order));
    }
    if (order.number("max_hold_ms") > 0) {
      request.maxHold(ofMillis(order.number("max_hold_ms")));
    }
    if (has(order, "hold_target_ms")) {
      request.holdTarget(ofMillis(order.number("hold_target_ms")));
    }
    if (order.is("shared")) {
      request.shared();
    }
    if (order.is("shed_early")) {
      request.shedEarly();
    }
    return request;
  }

  private MultiLockRequest requestAll(Json order) {
    if (has(order, "permits")) {
      throw new IllegalArgumentException("lockAll has no option permits");
    }
    List<String> resources =
        order.list("resources").stream().map(name -> (String) name.value()).toList();
    MultiLockRequest request =
        client
            .lockAll(resources)
            .ttl(ofMillis(order.number("ttl_ms")))
            .waitUpTo(ofMillis(order.number("wait_ms")))
            .holding(holding(order));
    if (order.number("max_hold_ms") > 0) {
      request.maxHold(ofMillis(order.number("max_hold_ms")));
    }
    if (has(order, "hold_target_ms")) {
      request.holdTarget(ofMillis(order.number("hold_target_ms")));
    }
    if (order.is("shared")) {
      request.shared();
    }
    if (order.is("shed_early")) {
      request.shedEarly();
    }
    return request;
  }

  private static boolean has(Json order, String field) {
    return order.get(field).value() != null;
  }

  /** The compiler would refuse any other value. */
  private static int permits(Json order) {
    Object value = order.get("permits").value();
    if (value instanceof Long permits && permits == permits.intValue()) {
      return permits.intValue();
    }
    throw new IllegalArgumentException("permits: " + value + " is no int");
  }

  private Guard[] holding(Json order) {
    return order.list("holding").stream()
        .flatMap(id -> locks.get(id.value()).guards().stream())
        .toArray(Guard[]::new);
  }

  private Future<?> acquire(Json order) {
    if (has(order, "resources")) {
      MultiLockRequest request = requestAll(order);
      return acquire(order, request::acquire, request::acquireAsync, all -> onAcquired(order, all));
    }
    LockRequest request = request(order);
    return acquire(order, request::acquire, request::acquireAsync, one -> onAcquired(order, one));
  }

  private <T> Future<?> acquire(
      Json order, Callable<T> blocking, Supplier<CompletableFuture<T>> async, Consumer<T> report) {
    long deadlineMs = order.number("deadline_ms");
    if (!order.is("many") && deadlineMs == 0) {
      return onThread(order, () -> report.accept(blocking.call()));
    }
    CompletableFuture<T> future = async.get();
    if (deadlineMs > 0) {
      future.orTimeout(deadlineMs, TimeUnit.MILLISECONDS);
    }
    reportFailure(order, future.thenAccept(report));
    return future;
  }

  private void onAcquired(Json order, Guard guard) {
    Map<String, Object> grant =
        new HashMap<>(Map.of("token", guard.token(), "headers", guard.headers()));
    if (has(order, "permits")) {
      grant.put("slot", guard.slot());
    }
    Held held =
        new Held(
            order.text("trace"),
            List.of(guard),
            guard::state,
            guard::remaining,
            guard::close,
            guard::closeAsync);
    keep(order, held, grant);
    guard.onLost(why -> onLost(order, held, why));
  }

  private void onAcquired(Json order, MultiGuard all) {
    Map<String, Long> tokens = new HashMap<>();
    all.guards().forEach(guard -> tokens.put(guard.resource(), guard.token()));
    Held held =
        new Held(
            order.text("trace"),
            all.guards(),
            all::state,
            all::remaining,
            all::close,
            all::closeAsync);
    keep(order, held, Map.of("tokens", tokens));
    all.onLost(why -> onLost(order, held, why));
  }

  private void keep(Json order, Held held, Map<String, ?> grant) {
    locks.put(order.text("id"), held);
    closes.remove(order.text("id"));
    say(order, "acquired", grant);
  }

  private void onLost(Json order, Held held, LockLostException why) {
    if (!order.is("hangs")) {
      closes.computeIfAbsent(order.text("id"), id -> closeAsync(held));
    }
    say(order, "lost", Map.of("detail", why.getMessage()));
  }

  private void lead(Json order) throws InterruptedException {
    Election election = client.election(order.text("resource"));
    election.ttl(ofMillis(order.number("ttl_ms"))).metadata(order.pairs("metadata"));
    election.lead(
        guard -> {
          say(order, "leading", Map.of("token", guard.token()));
          try {
            new Semaphore(0).acquire();
            return null;
          } finally {
            say(order, "stopped", Map.of());
          }
        });
    say(order, "ended", Map.of());
  }

  private void leader(Json order) throws InterruptedException {
    Optional<Map<String, ?>> leader =
        client
            .leader(order.text("resource"))
            .map(
                it ->
                    Map.of(
                        "client_id",
                        it.clientId(),
                        "token",
                        it.token(),
                        "metadata",
                        it.metadata()));
    say(order, "leader", Collections.singletonMap("leader", leader.orElse(null)));
  }

  private void release(Json order) {
    String id = order.text("id");
    Held held = locks.get(id);
    if (order.is("fails")) {
      held.guards().forEach(Guard::fail);
    }
    boolean isAsync = acquires.get(id) instanceof CompletableFuture;
    closes.computeIfAbsent(
        id,
        key -> isAsync ? closeAsync(held) : CompletableFuture.runAsync(() -> close(held), threads));
    var closed = closes.get(id).whenComplete((done, error) -> closes.remove(id));
    reportFailure(order, closed.thenRun(() -> say(order, "released", Map.of())));
  }

  private static void close(Held held) {
    TRACE.set(held.trace());
    held.close().run();
  }

  private static CompletableFuture<Void> closeAsync(Held held) {
    TRACE.set(held.trace());
    return held.closeAsync().get();
  }

  private void state(Json order) {
    Held held = locks.get(order.text("id"));
    long endMs = Moment.steadyMs() + order.number("spin_ms");
    while (Moment.steadyMs() < endMs) {
      Thread.onSpinWait();
    }
    String state = held.state().get().name().toLowerCase(Locale.ROOT);
    say(order, "state", Map.of("state", state, "remaining_ms", held.remaining().get().toMillis()));
  }

  private void once(Json order) throws Exception {
    LockRequest request = request(order);
    if (has(order, "period")) {
      request.period(order.text("period"));
    }
    if (order.is("until_success")) {
      request.untilSuccess();
    }
    if (has(order, "alert_after_ms")) {
      request.alertAfter(ofMillis(order.number("alert_after_ms")));
    }
    LockRequest.Task<Exception> task =
        guard -> {
          guard.check();
          Thread.sleep(order.number("work_ms"));
          if (order.is("fails")) {
            throw new OrderedFailure();
          }
        };
    try {
      boolean ran = request.runIfFree(ofMillis(order.number("at_least_ms")), task);
      say(order, "ran", Map.of("ran", ran));
    } catch (OrderedFailure _) {
      say(order, "ran", Map.of("ran", true));
    }
  }

  private void close(Json order) {
    say(order, "closed", Map.of("freed", client.close(ofMillis(order.number("timeout_ms")))));
  }

  private void cycles(Json order) throws InterruptedException, ExecutionException {
    Callable<Void> work =
        () -> {
          TRACE.set(order.text("trace"));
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
    TRACE.set(order.text("trace"));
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
