package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads one HTTP/1.1 response from bytes that arrive in pieces. */
final class ResponseParser {
  /** Well above the largest answer, which is a full batch of problems. */
  static final int RESPONSE_BYTES_MAX = 4 << 20;

  private static final Pattern STATUS_LINE = Pattern.compile("(?s)HTTP/1\\.[01] (\\d{3})( .*)?");

  /** More than any proxy passes on. */
  private static final int HEADERS_MAX = 256;

  private enum Part {
    STATUS,
    HEADERS,
    BODY,
    BODY_UNTIL_CLOSE,
    CHUNK_SIZE,
    CHUNK,
    CHUNK_END,
    TRAILERS,
    DONE
  }

  private final boolean answersConnect;
  private final StringBuilder line = new StringBuilder();
  private final Map<String, String> headers = new HashMap<>();
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private Part part = Part.STATUS;
  private int status;
  private int headerCount;
  private int bytesRead;
  private int bytesExpected;
  private boolean keepsAlive;

  /** The response to CONNECT ends with its headers. */
  ResponseParser(boolean answersConnect) {
    this.answersConnect = answersConnect;
  }

  void feed(ByteBuffer bytes) throws ProtocolException {
    bytesRead += bytes.remaining();
    require(bytesRead <= RESPONSE_BYTES_MAX, "the response is too large");
    while (bytes.hasRemaining()) {
      switch (part) {
        case BODY -> readCounted(bytes, Part.DONE);
        case CHUNK -> readCounted(bytes, Part.CHUNK_END);
        case BODY_UNTIL_CLOSE -> readBody(bytes, bytes.remaining());
        case DONE -> {
          // The rest could pass for the answer to the next request.
          keepsAlive = false;
          return;
        }
        default -> readLineByte(bytes.get());
      }
    }
  }

  void endOfStream() {
    keepsAlive = false;
    if (part == Part.BODY_UNTIL_CLOSE) {
      part = Part.DONE;
    }
  }

  boolean isDone() {
    return part == Part.DONE;
  }

  boolean keepsAlive() {
    return keepsAlive;
  }

  Response response() {
    return new Response(status, headers, body.toString(UTF_8));
  }

  private void readCounted(ByteBuffer bytes, Part next) {
    int count = Math.min(bytesExpected, bytes.remaining());
    readBody(bytes, count);
    bytesExpected -= count;
    if (bytesExpected == 0) {
      part = next;
    }
  }

  private void readBody(ByteBuffer bytes, int count) {
    body.write(bytes.array(), bytes.arrayOffset() + bytes.position(), count);
    bytes.position(bytes.position() + count);
  }

  private void readLineByte(byte next) throws ProtocolException {
    if (next != '\n') {
      line.append((char) Byte.toUnsignedInt(next));
      return;
    }
    String text = line.toString().strip();
    line.setLength(0);
    part =
        switch (part) {
          case STATUS -> readStatus(text);
          case HEADERS -> text.isEmpty() ? beginBody() : readHeader(text);
          case CHUNK_SIZE -> {
            bytesExpected = parseSize(text.split(";", 2)[0].strip(), 16);
            yield bytesExpected == 0 ? Part.TRAILERS : Part.CHUNK;
          }
          case CHUNK_END -> {
            require(text.isEmpty(), "an HTTP chunk is longer than its declared size");
            yield Part.CHUNK_SIZE;
          }
          case TRAILERS -> text.isEmpty() ? Part.DONE : Part.TRAILERS;
          default -> throw new IllegalStateException(part + " has no lines");
        };
  }

  private Part readStatus(String text) throws ProtocolException {
    Matcher parts = STATUS_LINE.matcher(text);
    require(parts.matches(), "the response is not HTTP");
    status = Integer.parseInt(parts.group(1));
    keepsAlive = answersConnect || text.startsWith("HTTP/1.1");
    headers.clear();
    return Part.HEADERS;
  }

  private Part readHeader(String text) throws ProtocolException {
    headerCount++;
    require(headerCount <= HEADERS_MAX, "the response has too many headers");
    int colon = text.indexOf(':');
    require(colon > 0, "a response header is malformed");
    String name = text.substring(0, colon).toLowerCase(Locale.ROOT);
    String value = text.substring(colon + 1).strip();
    headers.merge(
        name, value, (first, second) -> first.equals(second) ? first : first + "," + second);
    return Part.HEADERS;
  }

  private Part beginBody() throws ProtocolException {
    if (status < 200) {
      return Part.STATUS;
    }
    if (answersConnect) {
      return Part.DONE;
    }
    keepsAlive &= !mentions("connection", "close");
    if (status == 204 || status == 304) {
      return Part.DONE;
    }
    if (mentions("transfer-encoding", "chunked")) {
      return Part.CHUNK_SIZE;
    }
    if (!headers.containsKey("content-length")) {
      return Part.BODY_UNTIL_CLOSE;
    }
    bytesExpected = parseSize(headers.get("content-length"), 10);
    return bytesExpected == 0 ? Part.DONE : Part.BODY;
  }

  private boolean mentions(String header, String word) {
    return headers.getOrDefault(header, "").toLowerCase(Locale.ROOT).contains(word);
  }

  private static int parseSize(String text, int radix) throws ProtocolException {
    try {
      long size = Long.parseUnsignedLong(text, radix);
      require(size >= 0 && size <= RESPONSE_BYTES_MAX, "the response is too large");
      return (int) size;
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
