package leasehold;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLException;

/** Drives an SSLEngine over a socket that does not block. */
final class TlsChannel {
  /** Takes decrypted bytes. */
  interface Sink {
    void accept(ByteBuffer bytes) throws IOException;
  }

  private final Network network;
  private final Endpoint server;
  private final SocketChannel socket;
  private final Executor handshakes;
  private final Runnable resume;
  private final SSLEngine engine;
  private final ByteBuffer received;
  private final ByteBuffer unsent;
  private boolean isComputing;
  private boolean isVerified;

  /** {@code resume} runs when the handshake can go on without an event of the socket. */
  TlsChannel(
      Network network, Endpoint server, SocketChannel socket, Executor handshakes, Runnable resume)
      throws SSLException {
    this.handshakes = handshakes;
    this.network = network;
    this.server = server;
    this.socket = socket;
    this.resume = resume;
    engine = Tls.engine(network.tls(), server);
    int recordBytes = engine.getSession().getPacketBufferSize();
    received = ByteBuffer.allocate(recordBytes).flip();
    unsent = ByteBuffer.allocate(recordBytes).flip();
    engine.beginHandshake();
  }

  boolean isVerified() {
    return isVerified;
  }

  /** Sends and receives what it can. Returns the events of the socket to wait for. */
  int transfer(ByteBuffer outgoing, Sink sink) throws IOException {
    while (!isComputing) {
      if (!flush()) {
        return SelectionKey.OP_WRITE;
      }
      HandshakeStatus status = engine.getHandshakeStatus();
      boolean isEstablished = status == HandshakeStatus.NOT_HANDSHAKING;
      if (isEstablished && !isVerified) {
        Tls.verifyName(engine.getSession(), server);
        isVerified = true;
      }
      if (status == HandshakeStatus.NEED_TASK) {
        compute();
      } else if (status == HandshakeStatus.NEED_WRAP
          || (isEstablished && outgoing.hasRemaining())) {
        encrypt(outgoing);
      } else if (!decrypt(sink) && !receive()) {
        return SelectionKey.OP_READ;
      }
    }
    return 0;
  }

  private boolean flush() throws IOException {
    if (unsent.hasRemaining()) {
      socket.write(unsent);
    }
    return !unsent.hasRemaining();
  }

  private boolean receive() throws IOException {
    if (received.remaining() == received.capacity()) {
      throw new SSLException("a TLS record is too large");
    }
    int count = socket.read(received.compact());
    received.flip();
    if (count < 0) {
      throw new EOFException("the connection was closed");
    }
    return count > 0;
  }

  private void encrypt(ByteBuffer outgoing) throws IOException {
    SSLEngineResult result = engine.wrap(outgoing, unsent.clear());
    unsent.flip();
    requireOk(result);
  }

  /** Returns false if no whole record has arrived. */
  private boolean decrypt(Sink sink) throws IOException {
    ByteBuffer plain = network.loop().readBuffer();
    SSLEngineResult result = engine.unwrap(received, plain);
    if (result.getStatus() == SSLEngineResult.Status.BUFFER_UNDERFLOW) {
      return false;
    }
    if (result.bytesProduced() > 0) {
      sink.accept(plain.flip());
    }
    requireOk(result);
    return true;
  }

  /** The task locks the engine, so the loop leaves the engine alone until it is done. */
  private void compute() {
    isComputing = true;
    var task = CompletableFuture.runAsync(engine.getDelegatedTask(), handshakes);
    Futures.always(task, () -> network.loop().execute(this::onComputed));
  }

  private void onComputed() {
    isComputing = false;
    resume.run();
  }

  private static void requireOk(SSLEngineResult result) throws IOException {
    if (result.getStatus() == SSLEngineResult.Status.CLOSED) {
      throw new EOFException("the connection was closed");
    }
    if (result.getStatus() != SSLEngineResult.Status.OK) {
      throw new SSLException("a TLS record is too large");
    }
  }
}
