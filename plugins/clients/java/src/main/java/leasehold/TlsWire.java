package leasehold;

import static javax.net.ssl.SSLEngineResult.HandshakeStatus.NEED_TASK;
import static javax.net.ssl.SSLEngineResult.HandshakeStatus.NEED_WRAP;
import static javax.net.ssl.SSLEngineResult.HandshakeStatus.NOT_HANDSHAKING;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.BooleanSupplier;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLException;

/**
 * TLS on a {@link SocketWire}.
 *
 * <p>The event loop moves the bytes, and encrypts and decrypts the messages. The steps of a
 * handshake run on a worker thread, because they take milliseconds, and call the application's
 * managers of keys and trust, which may block. The loop leaves the engine and the buffers alone
 * until such a step has ended.
 */
final class TlsWire implements Wire {
  private final Network network;
  private final SocketWire socket;
  private final Executor handshakes;
  private final ByteArrayOutputStream encrypted = new ByteArrayOutputStream();
  private final ByteArrayOutputStream decrypted = new ByteArrayOutputStream();

  /** The bytes from the socket that the engine has not taken yet, such as a part of a record. */
  private ByteBuffer received = ByteBuffer.allocate(0);

  private SSLEngine engine;
  private boolean hasSocketEnded;

  TlsWire(Network network, SocketWire socket, Executor handshakes) {
    this.network = network;
    this.socket = socket;
    this.handshakes = handshakes;
  }

  /** Makes the handshake, and verifies the server's name. */
  CompletableFuture<Void> open(Endpoint server) {
    CompletableFuture<Void> opened = new CompletableFuture<>();
    Futures.step(
        opened,
        onWorker(() -> engine = Tls.beginHandshake(network.tls(), server))
            .thenCompose(_ -> advanceUntil(() -> !isHandshaking())),
        _ -> {
          requireOpen(!hasEnded());
          Tls.verifyIrregularName(engine.getSession(), server);
          opened.complete(null);
        });
    return opened;
  }

  @Override
  public void write(byte[] bytes) throws IOException {
    ByteBuffer plain = ByteBuffer.wrap(bytes);
    while (plain.hasRemaining()) {
      requireOpen(wrap(plain));
    }
    socket.write(drain(encrypted));
  }

  @Override
  public CompletableFuture<byte[]> read() {
    return advanceUntil(() -> decrypted.size() > 0).thenApply(_ -> drain(decrypted));
  }

  @Override
  public boolean isAtRest() {
    return socket.isAtRest() && !received.hasRemaining() && !isHandshaking() && !hasEnded();
  }

  /** Feeds the engine from the socket, until the goal is reached or the connection has ended. */
  private CompletableFuture<Void> advanceUntil(BooleanSupplier goal) {
    CompletableFuture<Void> done = new CompletableFuture<>();
    Futures.within(done, () -> advance(goal, done));
    return done;
  }

  private void advance(BooleanSupplier goal, CompletableFuture<Void> done) throws IOException {
    if (isHandshaking()) {
      Futures.step(done, onWorker(this::runEngine), _ -> afterStep(goal, done));
    } else {
      runEngine();
      afterStep(goal, done);
    }
  }

  private void afterStep(BooleanSupplier goal, CompletableFuture<Void> done) throws IOException {
    socket.write(drain(encrypted));
    if (goal.getAsBoolean() || hasEnded()) {
      done.complete(null);
    } else if (engine.getHandshakeStatus() == NEED_TASK) {
      // The server has begun a further handshake, as TLS 1.2 does to ask for a certificate later.
      advance(goal, done);
    } else {
      Futures.step(done, socket.read().thenAccept(this::onBytes), _ -> advance(goal, done));
    }
  }

  private void onBytes(byte[] bytes) {
    hasSocketEnded = bytes.length == 0;
    received = Wire.join(received, bytes);
  }

  /** Lets the engine work until it needs more bytes. On the event loop it also stops at a task. */
  private Void runEngine() throws SSLException {
    while (true) {
      var need = engine.getHandshakeStatus();
      if (need == NEED_TASK && !network.loop().isCurrent()) {
        engine.getDelegatedTask().run();
      } else if (need == NEED_WRAP ? !wrap(ByteBuffer.allocate(0)) : !unwrap()) {
        return null;
      }
    }
  }

  /** Makes one record, and returns whether the engine has got any further. */
  private boolean wrap(ByteBuffer plain) throws SSLException {
    ByteBuffer record = ByteBuffer.allocate(engine.getSession().getPacketBufferSize());
    var need = engine.getHandshakeStatus();
    engine.wrap(plain, record);
    encrypted.write(record.array(), 0, record.position());
    return record.position() > 0 || engine.getHandshakeStatus() != need;
  }

  /** Reads one record, and returns whether a whole one was there. */
  private boolean unwrap() throws SSLException {
    // A record's content is never longer than the record.
    ByteBuffer plain = ByteBuffer.allocate(received.remaining());
    int consumed = engine.unwrap(received, plain).bytesConsumed();
    decrypted.write(plain.array(), 0, plain.position());
    return consumed > 0;
  }

  private boolean isHandshaking() {
    return engine.getHandshakeStatus() != NOT_HANDSHAKING;
  }

  private boolean hasEnded() {
    return hasSocketEnded || engine.isInboundDone();
  }

  /** Skips the step if the request is given up while the step waits for a thread. */
  private <T> CompletableFuture<T> onWorker(Callable<T> step) {
    Callable<T> ifWanted =
        () -> {
          requireOpen(socket.isOpen());
          return step.call();
        };
    return network.workers().offload(handshakes, ifWanted).result();
  }

  private static void requireOpen(boolean isOpen) throws EOFException {
    if (!isOpen) {
      throw new EOFException("the connection was closed");
    }
  }

  private static byte[] drain(ByteArrayOutputStream buffer) {
    byte[] bytes = buffer.toByteArray();
    buffer.reset();
    return bytes;
  }
}
