package leasehold;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import javax.net.ssl.SSLException;

/** A socket on the event loop. It does one step at a time, and any failure closes it. */
final class Connection {
  private enum State {
    CONNECTING,
    HANDSHAKING,
    EXCHANGING,
    IDLE,
    CLOSED
  }

  private final Network network;
  private final InetSocketAddress address;
  private State state = State.IDLE;
  private CompletableFuture<Void> step;
  private SocketChannel socket;
  private SelectionKey key;
  private TlsChannel tls;
  private ByteBuffer outgoing = ByteBuffer.allocate(0);
  private ResponseParser parser;

  Connection(Network network, InetSocketAddress address) {
    this.network = network;
    this.address = address;
  }

  InetAddress address() {
    return address.getAddress();
  }

  boolean isIdle() {
    return state == State.IDLE;
  }

  CompletableFuture<Void> connect(long limitMs) {
    try {
      socket = SocketChannel.open();
      socket.configureBlocking(false);
      socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
      key = network.loop().register(socket, this::advance);
      socket.connect(address);
    } catch (IOException | RuntimeException error) {
      close();
      return CompletableFuture.failedFuture(error);
    }
    CompletableFuture<Void> connected = begin(State.CONNECTING);
    network
        .loop()
        .unlessDone(
            connected, limitMs, () -> fail(new SocketTimeoutException("TCP connect timed out")));
    return connected;
  }

  CompletableFuture<Void> startTls(Endpoint server, Executor handshakes) {
    try {
      tls = new TlsChannel(network, server, socket, handshakes, this::advance);
    } catch (SSLException error) {
      close();
      return CompletableFuture.failedFuture(error);
    }
    return begin(State.HANDSHAKING);
  }

  CompletableFuture<Response> send(ByteBuffer request, ResponseParser parser) {
    this.outgoing = request;
    this.parser = parser;
    return begin(State.EXCHANGING).thenApply(done -> parser.response());
  }

  void close() {
    state = State.CLOSED;
    try {
      if (socket != null) {
        socket.close();
      }
    } catch (IOException error) {
      network.loop().log().debug("a connection did not close: " + error);
    }
  }

  private CompletableFuture<Void> begin(State next) {
    if (state == State.CLOSED) {
      return CompletableFuture.failedFuture(new EOFException("the connection was closed"));
    }
    state = next;
    step = new CompletableFuture<>();
    advance();
    return step;
  }

  private void advance() {
    if (state == State.CLOSED) {
      return;
    }
    try {
      key.interestOps(transfer());
    } catch (IOException | RuntimeException | OutOfMemoryError error) {
      if (!endsResponse(error)) {
        fail(error);
        return;
      }
    }
    if (isStepDone()) {
      finishStep();
    }
  }

  /** Returns the events of the socket to wait for. */
  private int transfer() throws IOException {
    if (state == State.CONNECTING) {
      return socket.finishConnect() ? SelectionKey.OP_READ : SelectionKey.OP_CONNECT;
    }
    if (tls != null) {
      return tls.transfer(outgoing, this::accept);
    }
    if (outgoing.hasRemaining()) {
      socket.write(outgoing);
      return outgoing.hasRemaining() ? SelectionKey.OP_WRITE : SelectionKey.OP_READ;
    }
    while (!isStepDone()) {
      ByteBuffer bytes = network.loop().readBuffer();
      int count = socket.read(bytes);
      if (count < 0) {
        throw new EOFException("the connection was closed");
      }
      if (count == 0) {
        break;
      }
      accept(bytes.flip());
    }
    return SelectionKey.OP_READ;
  }

  private void accept(ByteBuffer bytes) throws IOException {
    if (state != State.EXCHANGING) {
      throw new ProtocolException("data arrived before a request was sent");
    }
    parser.feed(bytes);
  }

  private boolean endsResponse(Throwable error) {
    if (state != State.EXCHANGING || !(error instanceof EOFException || parser.isDone())) {
      return false;
    }
    parser.endOfStream();
    return parser.isDone();
  }

  private boolean isStepDone() {
    return switch (state) {
      case CONNECTING -> socket.isConnected();
      case HANDSHAKING -> tls.isVerified();
      case EXCHANGING -> parser.isDone();
      case IDLE, CLOSED -> false;
    };
  }

  private void finishStep() {
    if (state == State.EXCHANGING && !parser.keepsAlive()) {
      close();
    } else {
      state = State.IDLE;
    }
    step.complete(null);
  }

  private void fail(Throwable error) {
    close();
    step.completeExceptionally(error);
  }
}
