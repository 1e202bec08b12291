package leasehold;

import java.util.Map;

/** An HTTP response. The names of its headers are in lower case. */
record Response(int status, Map<String, String> headers, String body) {
  String header(String name) {
    return headers.getOrDefault(name, "");
  }

  long retryAfterMs() {
    String seconds = header("retry-after");
    return seconds.matches("\\d{1,9}") ? Long.parseLong(seconds) * 1_000 : 0;
  }
}
