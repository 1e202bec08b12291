package leasehold;

import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/** Checks the headers that an application adds. A value may be a secret, so no error shows it. */
final class ExtraHeaders {
  private static final Pattern NAME = Pattern.compile("[\\w!#$%&'*+.^`|~-]+");
  private static final Pattern VALUE = Pattern.compile("[ -~\\t]*");
  private static final Pattern RESERVED =
      Pattern.compile(
          "(?i)accept-encoding|authorization|connection|content-(encoding|length|type)|expect|host"
              + "|keep-alive|leasehold-.*|proxy-.*|te|trailer|transfer-encoding|upgrade|user-agent");

  /** Gateways commonly refuse more. */
  private static final int BYTES_MAX = 16 * 1024;

  private ExtraHeaders() {}

  /** Returns a copy. */
  static Map<String, String> checked(Map<String, String> headers) {
    Objects.requireNonNull(headers, "headers").forEach(ExtraHeaders::check);
    int bytes =
        headers.entrySet().stream()
            .mapToInt(it -> it.getKey().length() + it.getValue().length())
            .sum();
    if (bytes > BYTES_MAX) {
      throw new IllegalArgumentException(
          "headers: " + bytes + " bytes exceed the limit of " + BYTES_MAX);
    }
    return Map.copyOf(headers);
  }

  private static void check(String name, String value) {
    if (name == null || !NAME.matcher(name).matches()) {
      throw refusal(name, "is not the name of an HTTP header");
    }
    if (RESERVED.matcher(name).matches()) {
      throw refusal(name, "is set by the client or by HTTP itself");
    }
    if (value == null || !VALUE.matcher(value).matches()) {
      throw refusal(name, "needs a value of one line in printable ASCII");
    }
  }

  private static IllegalArgumentException refusal(String name, String why) {
    String withoutValue = String.valueOf(name).replaceFirst("(?s):.+", ":...");
    return new IllegalArgumentException("headers: " + Json.write(withoutValue) + " " + why);
  }
}
