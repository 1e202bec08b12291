package leasehold;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.net.http.HttpHeaders;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Parses one HTTP/1.1 response from a blocking stream, for a {@link SocketTransfer}, which bypasses
 * the JDK's HttpClient. It skips interim (1xx) responses, and reads a body that is chunked, has a
 * length, or ends with the connection. Malformed or oversized input causes a ProtocolException.
 */
final class ResponseReader {
  private static final Pattern STATUS_LINE = Pattern.compile("(?s)HTTP/1\\.[01] (\\d{3})( .*)?");

  private final InputStream input;
  private int bytesLeft = Response.BYTES_MAX;

  ResponseReader(InputStream input) {
    this.input = input;
  }

  Response read() throws IOException {
    Response head = readHead();
    while (head.status() < 200) {
      head = readHead();
    }
    return new Response(head.status(), head.headers(), readBody(head));
  }

  /**
   * Reads the status line and the headers, and no further byte. After a proxy's answer to CONNECT,
   * the following bytes belong to TLS.
   */
  Response readHead() throws IOException {
    Matcher status = STATUS_LINE.matcher(readLine());
    require(status.matches(), "the response is not HTTP");
    Map<String, List<String>> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    for (String line = readLine(); !line.isEmpty(); line = readLine()) {
      String[] pair = line.split(":", 2);
      require(pair.length == 2 && !pair[0].isBlank(), "a response header is malformed");
      headers.computeIfAbsent(pair[0].strip(), name -> new ArrayList<>()).add(pair[1]);
    }
    HttpHeaders all = HttpHeaders.of(headers, (name, value) -> true);
    return new Response(Integer.parseInt(status.group(1)), all, new byte[0]);
  }

  private byte[] readBody(Response head) throws IOException {
    if (head.header("Transfer-Encoding").filter("chunked"::equalsIgnoreCase).isPresent()) {
      return readChunks();
    }
    Optional<String> length = head.header("Content-Length");
    if (length.isPresent()) {
      return readBytes(parseSize(length.get(), 10));
    }
    byte[] untilClose = input.readNBytes(bytesLeft + 1);
    spend(untilClose.length);
    return untilClose;
  }

  private byte[] readChunks() throws IOException {
    ByteArrayOutputStream body = new ByteArrayOutputStream();
    for (int size = readChunkSize(); size != 0; size = readChunkSize()) {
      body.writeBytes(readBytes(size));
      require(readLine().isEmpty(), "an HTTP chunk is longer than its declared size");
    }
    return body.toByteArray();
  }

  private int readChunkSize() throws IOException {
    return parseSize(readLine().split(";", 2)[0].strip(), 16);
  }

  private String readLine() throws IOException {
    StringBuilder line = new StringBuilder();
    for (byte next = readBytes(1)[0]; next != '\n'; next = readBytes(1)[0]) {
      line.append((char) Byte.toUnsignedInt(next));
    }
    return line.toString().strip();
  }

  private byte[] readBytes(int count) throws IOException {
    spend(count);
    byte[] bytes = input.readNBytes(count);
    if (bytes.length < count) {
      throw new EOFException("the connection was closed");
    }
    return bytes;
  }

  /** Counts bytes against the size limit, which covers the headers and the body together. */
  private void spend(int count) throws ProtocolException {
    require(count >= 0 && count <= bytesLeft, Response.TOO_LARGE);
    bytesLeft -= count;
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
