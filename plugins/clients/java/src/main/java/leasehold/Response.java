package leasehold;

import java.net.http.HttpHeaders;
import java.util.List;
import java.util.Optional;

/** An HTTP response. */
record Response(int status, HttpHeaders headers, byte[] body) {
  /** Well above the largest answer, which is a full batch of problems. */
  static final int BYTES_MAX = 4 << 20;

  static final String TOO_LARGE = "the response is too large";

  /** Values that differ are joined, so that no check passes by one of them. */
  Optional<String> header(String name) {
    List<String> values = headers.allValues(name).stream().distinct().toList();
    return values.isEmpty() ? Optional.empty() : Optional.of(String.join(",", values));
  }

  long retryAfterMs() {
    String seconds = header("Retry-After").orElse("");
    return seconds.matches("\\d{1,9}") ? Long.parseLong(seconds) * 1_000 : 0;
  }
}
