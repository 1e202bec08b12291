package leasehold;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;

/** A TCP socket that the event loop serves. Once it is closed, its open futures never complete. */
final class SocketWire implements Wire {
  private final Network network;
  private final CompletableFuture<Void> connected = new CompletableFuture<>();
  private CompletableFuture<byte[]> nextBytes = CompletableFuture.completedFuture(null);
  private ByteBuffer unsent = ByteBuffer.allocate(0);
  private SocketChannel channel;
  private SelectionKey key;

  SocketWire(Network network) {
    this.network = network;
  }

  CompletableFuture<Void> connect(InetSocketAddress address) {
    try {
      channel = SocketChannel.open();
      channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
      key = network.loop().register(channel, this::onReady);
      channel.connect(address);
      network.loop().execute(this::onReady);
    } catch (IOException error) {
      // The failure comes in a later task, as any other does, so no retry runs inside this call.
      network.loop().execute(() -> connected.completeExceptionally(error));
    }
    return connected;
  }

  @Override
  public void write(byte[] bytes) {
    unsent = Wire.join(unsent, bytes);
    flush();
    updateInterest();
  }

  /** Replaces an earlier read that is still open. */
  @Override
  public CompletableFuture<byte[]> read() {
    nextBytes = new CompletableFuture<>();
    updateInterest();
    return nextBytes;
  }

  @Override
  public boolean isAtRest() {
    return !unsent.hasRemaining();
  }

  /** Any thread may call this method, once the socket has connected. */
  boolean isOpen() {
    return channel.isOpen();
  }

  void close() {
    try {
      if (channel != null) {
        channel.close();
      }
    } catch (IOException error) {
      network.loop().log().debug("a connection did not close: " + error);
    }
  }

  private void onReady() {
    try {
      if (isOpen() && channel.finishConnect()) {
        flush();
        receive();
        connected.complete(null);
      }
      updateInterest();
    } catch (IOException | RuntimeException | Error error) {
      // After an OutOfMemoryError, too, bytes may be lost.
      close();
      connected.completeExceptionally(error);
      nextBytes.completeExceptionally(error);
    }
  }

  private void flush() {
    try {
      if (!isAtRest()) {
        channel.write(unsent);
      }
    } catch (IOException _) {
      // The server may have said why it hung up, as with a 413 or an alert of TLS. The next read
      // gets that, or else finds the connection broken.
      unsent = ByteBuffer.allocate(0);
    }
  }

  private void receive() throws IOException {
    ByteBuffer buffer = network.readBuffer().clear();
    if (!nextBytes.isDone() && channel.read(buffer) != 0) {
      nextBytes.complete(Arrays.copyOf(buffer.array(), buffer.position()));
    }
  }

  private void updateInterest() {
    if (key.isValid()) {
      int reading = nextBytes.isDone() ? 0 : SelectionKey.OP_READ;
      int writing = isAtRest() ? 0 : SelectionKey.OP_WRITE;
      key.interestOps(connected.isDone() ? reading | writing : SelectionKey.OP_CONNECT);
    }
  }
}
