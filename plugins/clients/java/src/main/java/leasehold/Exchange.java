package leasehold;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * One HTTP request to one server, and its response, with the timeouts for connecting and for the
 * answer. This class knows nothing of locks, and it runs on the event loop.
 *
 * <p>It chooses an IP address, adds the headers, and sends the request through the JDK's HttpClient
 * ({@link HttpPool}). Where HttpClient cannot be used, it sends the request on a socket of its own
 * ({@link SocketTransfer}).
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

  /** The outcome for the user of this exchange. It completes on the event loop. */
  private final CompletableFuture<Response> response = new CompletableFuture<>();

  /** The outcome of the I/O, which completes on any thread and is passed on to the loop. */
  private final CompletableFuture<Response> transfer = new CompletableFuture<>();

  /** Handles a timeout. It fails the exchange, unless {@link #allowOvertime} has replaced it. */
  private Consumer<Throwable> onSilence = response::completeExceptionally;

  private volatile boolean isConnected;
  private InetSocketAddress address;
  private HttpPool pool;
  private boolean mayHaveReused;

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
    Futures.step(transfer, response, transfer::complete);
    transfer.whenCompleteAsync(this::onTransferred, network.loop());
    network.loop().unlessDone(response, limitMs, this::timeOut);
    Futures.step(response, route.addresses.next(), this::send);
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

  /** Whether the error may only mean that the server had closed an idle connection. */
  boolean wasStale(Throwable error) {
    boolean isBroken = error instanceof IOException && !(error instanceof SocketTimeoutException);
    boolean hasWaited = message.isWait() && Moment.steadyMs() - beganMs > STALE_WAIT_MS;
    return mayHaveReused && isBroken && !hasWaited;
  }

  /**
   * Drops the idle connections to the server, by retiring their pools: those take no further
   * requests, and new pools replace them. It does nothing if this request's pool is already
   * retired, or each of the many requests that fail on one pool would retire its replacement too.
   */
  void dropIdleConnections() {
    if (pool == null || !pool.isRetired()) {
      route.dropIdleConnections();
    }
  }

  /** Makes the next request open a new connection, and use another address if the host has one. */
  void distrustRoute() {
    dropIdleConnections();
    if (address != null) {
      route.addresses.passOver(address.getAddress());
    }
  }

  private void send(Addresses.Choice choice) {
    address = choice.address();
    long setUpMs = choice.hasOthers() ? SET_UP_BEFORE_NEXT_MS : SET_UP_MS;
    network.loop().unlessDone(response, setUpMs, this::timeOutUnlessConnected);
    Message whole =
        new Message(
            message.path(), headers(), message.body(), message.isWait(), this::beginSending);
    HttpPool.Use use = message.isWait() ? HttpPool.Use.WAITS : HttpPool.Use.OTHERS;
    pool = choice.isFoundByName() ? route.pool(use).orElse(null) : null;
    if (pool != null) {
      mayHaveReused = pool.mayHaveIdleConnections();
      caller.runInContext(() -> pool.send(whole, transfer));
    } else {
      caller.runInContext(() -> addTraceHeaders(whole.headers()));
      new SocketTransfer(network, route.server, whole, transfer).start(address);
    }
  }

  private Map<String, String> headers() {
    Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    headers.putAll(network.headers());
    headers.putAll(caller.headers());
    headers.putAll(message.headers());
    headers.put("User-Agent", "leasehold-java");
    if (message.body().length > 0) {
      headers.put("Content-Type", "application/json");
    }
    if (network.proxy() != null && !route.server.isTls()) {
      headers.putAll(network.proxy().headers());
    }
    return headers;
  }

  /**
   * Adds the trace headers for a request that bypasses HttpClient. OpenTelemetry's agent adds them
   * to every HttpRequest, even one that is never sent, so they are copied from a dummy request.
   */
  private static void addTraceHeaders(Map<String, String> headers) {
    HttpRequest unsent = HttpRequest.newBuilder(URI.create(Endpoint.SERVER_EXAMPLE)).build();
    unsent.headers().map().forEach((name, values) -> headers.put(name, String.join(",", values)));
  }

  private boolean beginSending() {
    isConnected = true;
    boolean isWanted = !transfer.isDone() && message.beginSending().getAsBoolean();
    if (!isWanted) {
      transfer.cancel(false);
    }
    return isWanted;
  }

  private SocketTimeoutException silence() {
    return new SocketTimeoutException(
        address == null ? "DNS lookup timed out" : "no answer from the server in time");
  }

  private void timeOutUnlessConnected() {
    if (!isConnected) {
      timeOut();
    }
  }

  private void onTransferred(Response answer, Throwable error) {
    if (pool != null) {
      pool.onEnded(error == null);
    }
    if (route.isClosed()) {
      route.dropIdleConnections();
    }
    if (error == null) {
      response.complete(answer);
    } else {
      response.completeExceptionally(error);
    }
  }
}
