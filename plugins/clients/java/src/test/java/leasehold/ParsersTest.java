package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.util.List;
import java.util.Map;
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
    Response response = read(text);
    assertEquals(200, response.status());
    assertEquals("aé", new String(response.body(), UTF_8));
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

  @ParameterizedTest
  @ValueSource(strings = {"HTTP/1.1 200 OK||", "HTTP/1.1 200 OK|Name: "})
  void anEndlessResponseIsRefused(String start) {
    assertThrows(ProtocolException.class, () -> read(start + "x".repeat(Response.BYTES_MAX)));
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
    byte[] bytes = text.replace("|", "\r\n").getBytes(UTF_8);
    return new ResponseReader(new ByteArrayInputStream(bytes)).read();
  }
}
