package leasehold;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.channels.SocketChannel;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * Sends one HTTP/1.1 request on a new socket, which is closed afterwards. It is the fallback for
 * the cases that the JDK's HttpClient cannot handle:
 *
 * <ul>
 *   <li>The server's name has an underscore, or ends in a dot and is used with TLS.
 *   <li>The request must go to a chosen IP address, because the DNS is failing or the host's first
 *       address is dead. HttpClient cannot be told the address for a name.
 *   <li>TLS goes through a proxy that needs a password. HttpClient drops that password, unless a
 *       setting of the whole JVM is changed.
 *   <li>{@link Route} has reached its limit of HttpClients. Only a new HttpClient guarantees a new
 *       connection, and each costs a thread.
 * </ul>
 *
 * <p>The blocking steps run on worker threads. While the server is silent, as during a wait for a
 * lock, {@link SilentSockets} watches the socket, and the request needs no thread.
 */
final class SocketTransfer {
  private interface Step {
    void run() throws IOException;
  }

  private final Network network;
  private final Endpoint server;
  private final Message message;
  private final CompletableFuture<Response> response;
  private SocketChannel channel;
  private Socket socket;
  private InputStream input;

  /**
   * The transfer completes {@code response} on any thread. The socket is closed as soon as
   * {@code response} is done, so a cancellation or a timeout also ends a blocked step.
   */
  SocketTransfer(
      Network network, Endpoint server, Message message, CompletableFuture<Response> response) {
    this.network = network;
    this.server = server;
    this.message = message;
    this.response = response;
  }

  void start(InetSocketAddress address) {
    onWorker(
        () -> {
          connect(address);
          if (message.beginSending().getAsBoolean()) {
            send();
            receive();
          }
        });
  }

  private void connect(InetSocketAddress address) throws IOException {
    channel = SocketChannel.open();
    Futures.always(response, this::hangUp);
    socket = channel.socket();
    socket.setTcpNoDelay(true);
    socket.connect(address);
    if (server.isTls() && network.proxy() != null) {
      openTunnel();
    }
    if (server.isTls()) {
      socket = Tls.secure(network.tls(), socket, server);
    }
    input = new BufferedInputStream(socket.getInputStream());
  }

  private void openTunnel() throws IOException {
    String target = server.host() + ":" + server.port();
    write("CONNECT " + target, target, network.proxy().headers(), new byte[0]);
    Response answer = new ResponseReader(socket.getInputStream()).readHead();
    if (answer.status() / 100 != 2) {
      throw AttemptFailure.ofTunnel(answer.status(), answer.retryAfterMs());
    }
  }

  private void send() throws IOException {
    boolean isForProxy = network.proxy() != null && !server.isTls();
    String target = (isForProxy ? server : server.basePath()) + message.path();
    Map<String, String> headers = new HashMap<>(message.headers());
    headers.put("Content-Length", Integer.toString(message.body().length));
    headers.put("Connection", "close");
    write(message.method() + " " + target, server.authority(), headers, message.body());
  }

  private void write(String methodAndTarget, String host, Map<String, String> headers, byte[] body)
      throws IOException {
    StringBuilder head = new StringBuilder(methodAndTarget + " HTTP/1.1\r\nHost: " + host + "\r\n");
    headers.forEach((name, value) -> head.append(name + ": " + value + "\r\n"));
    ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    bytes.writeBytes((head + "\r\n").getBytes(US_ASCII));
    bytes.writeBytes(body);
    bytes.writeTo(socket.getOutputStream());
  }

  private void receive() throws IOException {
    channel.configureBlocking(true);
    if (hasAnswerBegun()) {
      response.complete(new ResponseReader(input).read());
    } else {
      network.silentSockets().watch(channel, () -> onWorker(this::receive));
    }
  }

  /**
   * Whether a byte of the response can be read within a millisecond. That the socket is readable
   * does not tell, because the data may be one of TLS's own messages.
   */
  private boolean hasAnswerBegun() throws IOException {
    socket.setSoTimeout(1);
    try {
      input.mark(1);
      input.read();
      input.reset();
      socket.setSoTimeout(0);
      return true;
    } catch (SocketTimeoutException silence) {
      return false;
    }
  }

  private void hangUp() {
    try {
      network.silentSockets().close(channel);
    } catch (IOException error) {
      network.loop().log().debug("a connection did not close: " + error);
    }
  }

  private void onWorker(Step step) {
    Runnable reporting =
        () -> {
          try {
            step.run();
          } catch (IOException | RuntimeException error) {
            response.completeExceptionally(error);
          }
        };
    network.workers().immediate().execute(reporting);
  }
}
