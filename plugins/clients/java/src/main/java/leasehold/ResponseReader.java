package leasehold;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * Parses one HTTP/1.1 response from the pieces in which it arrives. It skips interim (1xx)
 * responses, and reads a body that is chunked, has a length, or ends with the connection. Malformed
 * or oversized input causes a ProtocolException.
 *
 * <p>The reader marks its input after each whole head or chunk. If the bytes run out, it goes back
 * to the mark, and reads from there when the next piece comes.
 */
final class ResponseReader {
  /**
   * The limit for a response with its head, so that a wrong server cannot fill the heap. It is well
   * above Leasehold's largest answer, which is a full batch of errors.
   */
  static final int BYTES_MAX = 4 << 20;

  /** A header takes far more memory than its bytes, so the head has a lower limit. */
  static final int HEAD_BYTES_MAX = 64 << 10;

  private static final Pattern STATUS_LINE = Pattern.compile("(?s)HTTP/1\\.[01] \\d{3}( .*)?");
  private static final Pattern CLOSE = Pattern.compile("(?i)\\bclose\\b");
  private static final String TOO_LARGE = "the response is too large";

  private final boolean isForTunnel;
  private final Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private ByteBuffer input = ByteBuffer.allocate(0);
  private int bytesTaken;
  private int status;
  private boolean isLastOfConnection;

  /** A proxy's answer to CONNECT is read only to the end of its head, where the tunnel begins. */
  ResponseReader(boolean isForTunnel) {
    this.isForTunnel = isForTunnel;
  }

  /**
   * Takes the next bytes, and returns the response once it is complete. An empty array means that
   * the server has closed the connection.
   */
  Optional<Response> take(byte[] bytes) throws IOException {
    bytesTaken += bytes.length;
    require(bytesTaken <= BYTES_MAX, TOO_LARGE);
    input = Wire.join(input, bytes).mark();
    try {
      while (status < 200) {
        readHead();
      }
      readBody(bytes.length == 0);
      return Optional.of(new Response(status, headers, body.toByteArray()));
    } catch (BufferUnderflowException _) {
      if (bytes.length == 0) {
        throw new EOFException("the connection was closed");
      }
      require(status >= 200 || bytesTaken <= HEAD_BYTES_MAX, TOO_LARGE);
      input.reset();
      return Optional.empty();
    }
  }

  /**
   * Whether the complete response leaves its connection fit for another request. Bytes beyond the
   * response would be taken for the answer to that request.
   */
  boolean allowsReuse() {
    return !isLastOfConnection && !input.hasRemaining();
  }

  private void readHead() throws ProtocolException {
    String first = readLine();
    require(STATUS_LINE.matcher(first).matches(), "the response is not HTTP");
    headers.clear();
    for (String line = readLine(); !line.isEmpty(); line = readLine()) {
      String[] pair = line.split(":", 2);
      require(pair.length == 2 && !pair[0].isBlank(), "a response header is malformed");
      headers.merge(pair[0].strip(), pair[1].strip(), (a, b) -> a.equals(b) ? a : a + "," + b);
    }
    status = Integer.parseInt(first.split(" ", 3)[1]);
    String connection = headers.getOrDefault("Connection", "");
    isLastOfConnection = first.startsWith("HTTP/1.0") || CLOSE.matcher(connection).find();
    input.mark();
  }

  private void readBody(boolean hasConnectionEnded) throws ProtocolException {
    if (isForTunnel || status == 204 || status == 304) {
      return;
    }
    if ("chunked".equalsIgnoreCase(headers.get("Transfer-Encoding"))) {
      readChunks();
    } else if (headers.containsKey("Content-Length")) {
      body.writeBytes(readBytes(parseSize(headers.get("Content-Length"), 10)));
    } else if (hasConnectionEnded) {
      isLastOfConnection = true;
      body.writeBytes(readBytes(input.remaining()));
    } else {
      throw new BufferUnderflowException();
    }
  }

  private void readChunks() throws ProtocolException {
    for (int size = readChunkSize(); size != 0; size = readChunkSize()) {
      byte[] chunk = readBytes(size);
      require(readLine().isEmpty(), "an HTTP chunk is longer than its declared size");
      body.writeBytes(chunk);
      input.mark();
    }
    while (!readLine().isEmpty()) {
      // The client needs no trailer, but must not leave one on the connection.
    }
  }

  private int readChunkSize() throws ProtocolException {
    return parseSize(readLine().split(";", 2)[0].strip(), 16);
  }

  private String readLine() {
    int start = input.position();
    while (input.get() != '\n') {
      // The line goes on.
    }
    return new String(input.array(), start, input.position() - start, ISO_8859_1).strip();
  }

  private byte[] readBytes(int count) throws ProtocolException {
    require(count >= 0 && count <= BYTES_MAX, TOO_LARGE);
    byte[] bytes = new byte[count];
    input.get(bytes);
    return bytes;
  }

  private static int parseSize(String text, int radix) throws ProtocolException {
    try {
      return Integer.parseUnsignedInt(text, radix);
    } catch (NumberFormatException malformed) {
      throw new ProtocolException("the response's Content-Length or chunk size is malformed");
    }
  }

  private static void require(boolean holds, String otherwise) throws ProtocolException {
    if (!holds) {
      throw new ProtocolException(otherwise);
    }
  }
}
