package leasehold;

import java.io.IOException;
import java.net.SocketTimeoutException;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/**
 * One HTTP request to one server, and its response, with the timeouts for connecting and for the
 * answer. This class knows nothing of locks, and it runs on the event loop.
 *
 * <p>It chooses an IP address, adds the headers, and sends the request on a {@link Connection} from
 * the route's pool, or on a new one.
 */
final class Exchange {
  /**
   * The timeout for getting a connection, with the proxy's tunnel and TLS. It also applies to a
   * request that waits for a lock, whose answer may take much longer.
   */
  private static final long SET_UP_MS = 5_000;

  /**
   * The timeout for connecting if the host has further addresses, so that a dead address leaves
   * time to try the next. It allows for one lost SYN packet.
   */
  private static final long SET_UP_BEFORE_NEXT_MS = 2_000;

  /**
   * A pooled connection that the server has already closed fails at once. So if a wait for a lock
   * fails later than this, the failure is real.
   */
  private static final long STALE_WAIT_MS = 1_000;

  private final Network network;
  private final Route route;
  private final Caller caller;
  private final Message message;
  private final long beganMs = Moment.steadyMs();
  private final CompletableFuture<Response> response = new CompletableFuture<>();

  /** Handles a timeout. It fails the exchange, unless {@link #allowOvertime} has replaced it. */
  private Consumer<Throwable> onSilence = response::completeExceptionally;

  /** Null until an address is known. */
  private Route.Pool pool;

  private boolean hasReused;

  Exchange(Network network, Route route, Caller caller, Message message) {
    this.network = network;
    this.route = route;
    this.caller = caller;
    this.message = message;
  }

  /**
   * Keeps the request open after a timeout, which is then only reported to {@code onSilence}. The
   * exchange fails when {@code limitMs} has passed.
   */
  void allowOvertime(long limitMs, Consumer<Throwable> onSilence) {
    this.onSilence = onSilence;
    network.loop().unlessDone(response, limitMs, this::hangUp);
  }

  /** Sends the request. Any failure closes the connection, and so does a cancellation. */
  CompletableFuture<Response> start(long limitMs) {
    network.loop().unlessDone(response, limitMs, this::timeOut);
    Futures.step(response, route.addresses.next(), this::connect);
    return response;
  }

  /** Whether the request waits for a lock, so that a healthy server may stay silent for long. */
  boolean isWait() {
    return message.isWait();
  }

  /** Ends the exchange as timed out, even if it may run overtime. */
  void hangUp() {
    response.completeExceptionally(silence());
  }

  private void timeOut() {
    onSilence.accept(silence());
  }

  /**
   * Returns whether the error may only mean that the server had closed an idle connection. If so,
   * it drops the pool, because the server has probably closed the others too.
   */
  boolean dropPoolIfStale(Throwable error) {
    boolean isBroken = error instanceof IOException && !(error instanceof SocketTimeoutException);
    boolean hasWaited = message.isWait() && Moment.steadyMs() - beganMs > STALE_WAIT_MS;
    boolean wasStale = hasReused && isBroken && !hasWaited;
    if (wasStale) {
      pool.drop();
    }
    return wasStale;
  }

  /** Makes the next request open a new connection, and use another address if the host has one. */
  void distrustRoute() {
    if (pool != null) {
      pool.drop();
      route.addresses.passOver(pool.address.getAddress());
    }
  }

  private void connect(Addresses.Choice choice) {
    pool = route.pool(choice.address());
    Optional<Connection> idle = pool.take(message.isAcquire());
    Connection connection = idle.orElseGet(() -> new Connection(network, route.server));
    response.exceptionally(
        _ -> {
          connection.close();
          return null;
        });
    hasReused = idle.isPresent();
    if (hasReused) {
      send(connection);
    } else {
      open(connection, choice.hasOthers() ? SET_UP_BEFORE_NEXT_MS : SET_UP_MS);
    }
  }

  private void open(Connection connection, long setUpMs) {
    Workers workers = network.workers();
    boolean mayQueue = message.isAcquire() && !message.hasRelease();
    Executor handshakes = mayQueue ? workers.acquireHandshakes() : workers.immediate();
    CompletableFuture<Void> opened = connection.open(pool.address, handshakes);
    network.loop().unlessDone(CompletableFuture.anyOf(opened, response), setUpMs, this::timeOut);
    Futures.step(response, opened, _ -> send(connection));
  }

  private void send(Connection connection) {
    if (!message.beginSending().getAsBoolean()) {
      response.cancel(false);
      return;
    }
    Futures.step(
        response,
        connection.send(message, headers()),
        answer -> {
          // This comes first, so that a request which the answer causes finds the connection.
          pool.giveBack(connection, message.isAcquire());
          response.complete(answer);
        });
  }

  private Map<String, String> headers() {
    Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    headers.putAll(network.headers());
    headers.putAll(caller.headers());
    headers.putAll(message.headers());
    headers.put("User-Agent", "leasehold-java");
    return headers;
  }

  private SocketTimeoutException silence() {
    return new SocketTimeoutException(
        pool == null ? "DNS lookup timed out" : "no answer from the server in time");
  }
}
