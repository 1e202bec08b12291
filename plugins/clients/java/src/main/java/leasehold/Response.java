package leasehold;

import java.util.Map;
import java.util.Optional;

/**
 * An HTTP response whose body has been read in full.
 *
 * @param headers ignores the case of a name. If a header occurs with different values, they are
 *     joined with commas, so that a comparison with an expected value fails instead of matching
 *     just one of them.
 */
record Response(int status, Map<String, String> headers, byte[] body) {
  Optional<String> header(String name) {
    return Optional.ofNullable(headers.get(name));
  }

  /**
   * The {@code Retry-After} header in milliseconds, or 0 if it is absent or not given in seconds.
   */
  long retryAfterMs() {
    String seconds = header("Retry-After").orElse("");
    return seconds.matches("\\d{1,9}") ? Long.parseLong(seconds) * 1_000 : 0;
  }
}
