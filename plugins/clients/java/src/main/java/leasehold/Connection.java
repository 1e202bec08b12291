package leasehold;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * An HTTP/1.1 connection to one server, directly or through the proxy. It carries one request at a
 * time. Only the event loop uses it, so a request that waits for a lock needs no thread. It has no
 * timeouts: {@link Exchange} closes it when a request is given up.
 */
final class Connection {
  private final Network network;
  private final Endpoint server;
  private final SocketWire socket;
  private Wire wire;
  private ResponseReader reader;

  Connection(Network network, Endpoint server) {
    this.network = network;
    this.server = server;
    socket = new SocketWire(network);
    wire = socket;
  }

  /** Connects to the address, which is the proxy's if there is one, and sets up TLS if needed. */
  CompletableFuture<Void> open(InetSocketAddress address, Executor handshakes) {
    CompletableFuture<Void> connected = socket.connect(address);
    if (!server.isTls()) {
      return connected;
    }
    TlsWire tls = new TlsWire(network, socket, handshakes);
    var reached = network.proxy() == null ? connected : connected.thenCompose(_ -> openTunnel());
    return reached.thenCompose(_ -> tls.open(server)).thenRun(() -> wire = tls);
  }

  /** Sends the message with these headers, and adds those of HTTP itself and of the proxy. */
  CompletableFuture<Response> send(Message message, Map<String, String> headers) {
    boolean isForProxy = network.proxy() != null && !server.isTls();
    String target = (isForProxy ? server : server.basePath()) + message.path();
    StringBuilder head = head(message.method(), target, server.authority());
    append(head, headers);
    if (isForProxy) {
      append(head, network.proxy().headers());
    }
    if (message.body().length > 0) {
      head.append("Content-Type: application/json\r\n");
      head.append("Content-Length: ").append(message.body().length).append("\r\n");
    }
    return transfer(head, message.body(), new ResponseReader(false));
  }

  /** Whether the connection can carry another request, now that it has brought a response. */
  boolean isReusable() {
    return reader.allowsReuse() && wire.isAtRest();
  }

  /**
   * Runs the action if the server closes the connection or sends anything before the next request.
   */
  void watchWhileIdle(Runnable onUnusable) {
    Futures.always(socket.read(), onUnusable);
  }

  void close() {
    socket.close();
  }

  private CompletableFuture<Void> openTunnel() {
    String target = server.host() + ":" + server.port();
    StringBuilder head = head("CONNECT", target, target);
    append(head, network.proxy().headers());
    return transfer(head, new byte[0], new ResponseReader(true))
        .thenAccept(
            answer -> {
              if (answer.status() / 100 != 2) {
                throw AttemptFailure.ofTunnel(answer.status(), answer.retryAfterMs());
              }
            });
  }

  private CompletableFuture<Response> transfer(
      StringBuilder head, byte[] body, ResponseReader reader) {
    this.reader = reader;
    byte[] start = head.append("\r\n").toString().getBytes(US_ASCII);
    CompletableFuture<Response> response = new CompletableFuture<>();
    Futures.within(response, () -> wire.write(Wire.join(ByteBuffer.wrap(start), body).array()));
    Futures.within(response, () -> readInto(response));
    return response;
  }

  private void readInto(CompletableFuture<Response> response) {
    Futures.step(
        response,
        wire.read(),
        bytes -> reader.take(bytes).ifPresentOrElse(response::complete, () -> readInto(response)));
  }

  private static StringBuilder head(String method, String target, String host) {
    return new StringBuilder(method + " " + target + " HTTP/1.1\r\nHost: " + host + "\r\n");
  }

  private static void append(StringBuilder head, Map<String, String> headers) {
    headers.forEach((name, value) -> head.append(name).append(": ").append(value).append("\r\n"));
  }
}
