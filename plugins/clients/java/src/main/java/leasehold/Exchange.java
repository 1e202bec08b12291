package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.InetAddress;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * One HTTP request to one server, on an idle connection or a new one.
 *
 * <p>The HttpClient of Java 17 cannot do this job. It cannot drop its idle connections or be
 * closed, it waits for DNS, it refuses names with an underscore, and it completes its futures on
 * the common pool.
 */
final class Exchange {
  /** Allows for one lost SYN, which TCP repeats after a second. */
  private static final long CONNECT_MS = 2_000;

  /** A dead address must leave time for the next one in the same attempt. */
  private static final long CONNECT_BEFORE_NEXT_MS = 400;

  /** Limits DNS, TCP, the tunnel and TLS together, also where the answer may take much longer. */
  private static final long SET_UP_MS = 5_000;

  /** Waits come in bursts, and must not delay a renewal. */
  enum Urgency {
    /** It leaves the last idle connection to others. */
    WAIT,
    NORMAL,
    /** A renewal or a probe. Its TLS handshake does not queue behind others. */
    URGENT;

    static Urgency of(Request<?> request) {
      if (request instanceof Request.Batch) {
        return URGENT;
      }
      return request.waitMs() > 0 ? WAIT : NORMAL;
    }
  }

  private final Urgency urgency;
  private final Network network;
  private final ConnectionPool pool;
  private final Endpoint server;
  private final CompletableFuture<Void> sending = new CompletableFuture<>();
  private final CompletableFuture<Response> response = new CompletableFuture<>();
  private ByteBuffer request;
  private Connection connection;
  private boolean isReused;

  Exchange(Network network, ConnectionPool pool, Urgency urgency) {
    this.urgency = urgency;
    this.network = network;
    this.pool = pool;
    server = pool.server();
  }

  /** Completes just before the first byte of the request leaves. */
  CompletableFuture<Void> sending() {
    return sending;
  }

  /** Sends the request. Any failure closes the connection. */
  CompletableFuture<Response> start(
      String method, String path, Map<String, String> headers, String body, long limitMs) {
    Map<String, String> all = new HashMap<>(headers);
    String target = server.basePath() + path;
    if (network.proxy() != null && !server.isTls()) {
      all.putAll(network.proxy().headers());
      target = server + path;
    }
    request = encode(method + " " + target, server.authority(), all, body);
    network.loop().unlessDone(response, limitMs, this::timeOut);
    int spared = urgency == Urgency.WAIT ? 1 : 0;
    Futures.within(response, () -> pool.take(spared).ifPresentOrElse(this::reuse, this::dial));
    response.whenComplete(
        (answer, error) -> {
          if (error != null && connection != null) {
            connection.close();
          }
        });
    return response;
  }

  void cancel() {
    response.cancel(false);
  }

  void timeOut() {
    String what = connection == null ? "DNS lookup timed out" : "no answer from the server in time";
    response.completeExceptionally(new SocketTimeoutException(what));
  }

  /** Whether the error may only mean that the server had closed an idle connection. */
  boolean wasStale(Throwable error) {
    return isReused && error instanceof IOException && !(error instanceof SocketTimeoutException);
  }

  /** Makes the next exchange dial, and another address if there is one. */
  void distrustRoute() {
    pool.dropIdle();
    if (connection != null) {
      pool.addresses().demote(connection.address());
    }
  }

  private void reuse(Connection idle) {
    connection = idle;
    isReused = true;
    send();
  }

  private void dial() {
    network.loop().unlessDone(CompletableFuture.anyOf(sending, response), SET_UP_MS, this::timeOut);
    CompletableFuture<List<InetAddress>> addresses = pool.addresses().get();
    Futures.always(response, () -> addresses.cancel(false));
    Futures.step(response, addresses, this::connect);
  }

  private void connect(List<InetAddress> addresses) {
    List<InetAddress> others = addresses.subList(1, addresses.size());
    connection = pool.create(addresses.get(0));
    if (others.isEmpty()) {
      Futures.step(response, connection.connect(CONNECT_MS), done -> onConnected());
      return;
    }
    Futures.step(
        response,
        connection.connect(CONNECT_BEFORE_NEXT_MS),
        done -> onConnected(),
        error -> {
          pool.addresses().demote(connection.address());
          connect(others);
        });
  }

  private void onConnected() {
    if (!server.isTls()) {
      send();
    } else if (network.proxy() == null) {
      startTls();
    } else {
      openTunnel();
    }
  }

  private void openTunnel() {
    String target = server.host() + ":" + server.port();
    ByteBuffer connect = encode("CONNECT " + target, target, network.proxy().headers(), "");
    Futures.step(
        response,
        connection.send(connect, new ResponseParser(true)),
        answer -> {
          if (answer.status() / 100 != 2) {
            throw AttemptFailure.ofStatus(
                "the proxy refuses a CONNECT tunnel with HTTP " + answer.status(), answer);
          }
          startTls();
        });
  }

  private void startTls() {
    Workers workers = network.workers();
    var handshakes = urgency == Urgency.URGENT ? workers.immediate() : workers.handshakes();
    Futures.step(response, connection.startTls(server, handshakes), done -> send());
  }

  private void send() {
    sending.complete(null);
    if (response.isCancelled()) {
      return;
    }
    Futures.step(
        response,
        connection.send(request, new ResponseParser(false)),
        answer -> {
          pool.put(connection);
          response.complete(answer);
        });
  }

  private static ByteBuffer encode(
      String methodAndTarget, String host, Map<String, String> headers, String body) {
    StringBuilder text = new StringBuilder(methodAndTarget).append(" HTTP/1.1\r\n");
    text.append("Host: ").append(host).append("\r\n");
    text.append("User-Agent: leasehold-java\r\n");
    headers.forEach((name, value) -> text.append(name).append(": ").append(value).append("\r\n"));
    if (!body.isEmpty()) {
      text.append("Content-Type: application/json\r\n");
      text.append("Content-Length: ").append(body.getBytes(UTF_8).length).append("\r\n");
    }
    text.append("\r\n").append(body);
    return ByteBuffer.wrap(text.toString().getBytes(UTF_8));
  }
}
