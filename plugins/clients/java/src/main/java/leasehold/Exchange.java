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

/** One HTTP request to one server, with its time limits. */
final class Exchange {
  /** Limits DNS, TCP, the tunnel and TLS together, also where the answer may take much longer. */
  private static final long SET_UP_MS = 5_000;

  /** A dead address must leave time for the next. This allows for one lost SYN. */
  private static final long SET_UP_BEFORE_NEXT_MS = 2_000;

  /** A connection that the server has closed fails at once, so a later failure is a real one. */
  private static final long STALE_WAIT_MS = 1_000;

  private final Network network;
  private final Route route;
  private final Caller caller;
  private final Message message;
  private final long beganMs = Moment.steadyMs();

  /** It completes on the event loop. */
  private final CompletableFuture<Response> response = new CompletableFuture<>();

  /** It completes on any thread. */
  private final CompletableFuture<Response> transfer = new CompletableFuture<>();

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

  /** Its time-outs are then only reported, and it runs on until this limit. */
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

  /** The many failures of a retired pool do not cost a new one each. */
  void dropIdleConnections() {
    if (pool == null || !pool.isRetired()) {
      route.dropIdleConnections();
    }
  }

  /** Makes the next exchange dial, and another address if there is one. */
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

  /** OpenTelemetry's agent adds its headers to those of any HttpRequest, also of one never sent. */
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
