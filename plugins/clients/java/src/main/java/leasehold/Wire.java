package leasehold;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.CompletableFuture;

/**
 * The bytes beneath a {@link Connection}, plain or with TLS. Only the event loop uses a wire, and
 * no method blocks.
 */
sealed interface Wire permits SocketWire, TlsWire {
  /** Begins to send the bytes. If the connection breaks meanwhile, the next read says so. */
  void write(byte[] bytes) throws IOException;

  /** The next bytes that arrive. The array is empty if the server has closed the connection. */
  CompletableFuture<byte[]> read();

  /** Whether all bytes have left and nothing else is under way, so that a request may follow. */
  boolean isAtRest();

  /** A new buffer with what remains of the first, followed by the bytes. */
  static ByteBuffer join(ByteBuffer first, byte[] bytes) {
    return ByteBuffer.allocate(first.remaining() + bytes.length).put(first).put(bytes).flip();
  }
}
