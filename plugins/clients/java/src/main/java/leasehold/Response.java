package leasehold;

import java.net.http.HttpHeaders;
import java.util.List;
import java.util.Optional;

/** An HTTP response whose body has been read in full. */
record Response(int status, HttpHeaders headers, byte[] body) {
  /**
   * The limit for a response, so that a wrong server cannot fill the heap. It is well above
   * Leasehold's largest answer, which is a full batch of errors.
   */
  static final int BYTES_MAX = 4 << 20;

  static final String TOO_LARGE = "the response is too large";

  /**
   * The header's value. If the header occurs with different values, they are joined with commas, so
   * that a comparison with an expected value fails instead of matching just one of them.
   */
  Optional<String> header(String name) {
    List<String> values = headers.allValues(name).stream().distinct().toList();
    return values.isEmpty() ? Optional.empty() : Optional.of(String.join(",", values));
  }

  /**
   * The {@code Retry-After} header in milliseconds, or 0 if it is absent or not given in seconds.
   */
  long retryAfterMs() {
    String seconds = header("Retry-After").orElse("");
    return seconds.matches("\\d{1,9}") ? Long.parseLong(seconds) * 1_000 : 0;
  }
}
