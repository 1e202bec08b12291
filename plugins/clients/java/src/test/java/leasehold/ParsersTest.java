package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A bar stands for the end of a line of HTTP. */
class ParsersTest {
  @ParameterizedTest
  @ValueSource(
      strings = {
        "HTTP/1.1 200 OK|Content-Length: 3||aéHTTP/1.1 200 OK",
        "HTTP/1.1 100 Continue||HTTP/1.1 200|content-length:3||aé",
        "HTTP/1.1 200 OK|Transfer-Encoding: chunked||1;x=y|a|2|é|0|Trailer: 1||",
        "HTTP/1.0 200 OK||aé"
      })
  void aBodyHasALengthOrChunksOrEndsWithTheConnection(String text) throws IOException {
    for (int pieceBytes = 1; pieceBytes <= bytesOf(text).length; pieceBytes++) {
      Response response = read(text, pieceBytes);
      assertEquals(200, response.status());
      assertEquals("aé", new String(response.body(), UTF_8));
    }
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '=',
      value = {
        "HTTP/1.1 200 OK|Content-Length: 1||a = true",
        "HTTP/1.1 200 OK|Content-Length: 0|| = true",
        "HTTP/1.1 204 No Content|| = true",
        "HTTP/1.1 304 Not Modified|Content-Length: 9|| = true",
        "HTTP/1.1 200 OK|Transfer-Encoding: chunked||1|a|0|Trailer: 1|| = true",
        "HTTP/1.1 103 Hints|Connection: close||HTTP/1.1 204 No Content|| = true",
        "HTTP/1.1 200 OK|Content-Length: 1||ab = false",
        "HTTP/1.1 204 No Content|connection: TE, Close|| = false",
        "HTTP/1.0 200 OK|Content-Length: 1||a = false"
      })
  void aResponseEndsWithoutAHangUpAndSaysWhetherAnotherMayFollow(String text, boolean allowsReuse)
      throws IOException {
    var reader = new ResponseReader(false);
    assertTrue(reader.take(bytesOf(text)).isPresent());
    assertEquals(allowsReuse, reader.allowsReuse());
  }

  @Test
  void aChunkedResponseEndsOnlyAfterItsTrailer() throws IOException {
    var reader = new ResponseReader(false);
    assertTrue(reader.take(bytesOf("HTTP/1.1 200 OK|Transfer-Encoding: chunked||0|")).isEmpty());
    assertTrue(reader.take(bytesOf("|")).isPresent());
  }

  @Test
  void theAnswerToConnectEndsWithItsHead() throws IOException {
    assertTrue(new ResponseReader(true).take(bytesOf("HTTP/1.1 200 OK||")).isPresent());
  }

  @Test
  void aBodyThatIsCutShortIsRefused() {
    assertThrows(EOFException.class, () -> read("HTTP/1.1 200 OK|Content-Length: 4||abc"));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "SSH-2.0|",
        "HTTP/1.1 200 OK|no colon|",
        "HTTP/1.1 200 OK|Content-Length: -1||",
        "HTTP/1.1 200 OK|Content-Length: 99999999999||",
        "HTTP/1.1 200 OK|Content-Length: 1|Content-Length: 2||",
        "HTTP/1.1 200 OK|Transfer-Encoding: chunked||1|ab|"
      })
  void malformedHttpIsRefused(String text) {
    assertThrows(ProtocolException.class, () -> read(text));
  }

  @Test
  void anEndlessResponseIsRefused() {
    String body = "HTTP/1.1 200 OK||" + "x".repeat(ResponseReader.BYTES_MAX);
    assertThrows(ProtocolException.class, () -> read(body));
    String head = "HTTP/1.1 200 OK|" + "a: b|".repeat(ResponseReader.HEAD_BYTES_MAX);
    assertThrows(ProtocolException.class, () -> read(head));
  }

  @Test
  void malformedJsonIsEmpty() {
    assertEquals(Json.EMPTY, Json.parse("{}\0rest"));
    assertEquals(Json.EMPTY, Json.parse("\"\\u+041\""));
  }

  @Test
  void jsonKeepsTextAndTokensExact() {
    var value = Map.of("a\"\\\n🔒\ud800", List.of((1L << 53) - 1, true, -1.5, Map.of()));
    assertEquals(value, Json.parse(new String(Json.write(value).getBytes(UTF_8), UTF_8)).value());
    assertEquals(Json.EMPTY, Json.parse("[".repeat(100_000)));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {"\"7\"", "7.5", "-1", "null", "1e999999999", "99999999999999999999", "7}"})
  void aTokenIsAnInteger(String text) {
    assertThrows(Json.Malformed.class, () -> Json.parse("{\"token\":" + text + "}").count("token"));
  }

  @ParameterizedTest
  @CsvSource({"queue_full,700,700", "queue_full,60000,5000", "policy,60000,60000"})
  void onlyTheAdviceForAFullQueueIsCapped(String reason, long advisedMs, long pauseMs) {
    var fields =
        Map.of(
            "type",
            "urn:leasehold:problem:shed",
            "code",
            "shed",
            "reason",
            reason,
            "retry_after_ms",
            advisedMs);
    assertEquals(pauseMs, Problem.read(new Json(fields)).shedPauseMs());
  }

  private static Response read(String text) throws IOException {
    return read(text, Network.READ_BYTES);
  }

  /** The last piece is empty, as when the server hangs up. */
  private static Response read(String text, int pieceBytes) throws IOException {
    byte[] bytes = bytesOf(text);
    var reader = new ResponseReader(false);
    Optional<Response> response = Optional.empty();
    for (int start = 0; response.isEmpty(); ) {
      int end = Math.min(start + pieceBytes, bytes.length);
      response = reader.take(Arrays.copyOfRange(bytes, start, end));
      start = end;
    }
    return response.get();
  }

  private static byte[] bytesOf(String text) {
    return text.replace("|", "\r\n").getBytes(UTF_8);
  }
}
