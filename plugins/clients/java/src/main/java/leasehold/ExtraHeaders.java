package leasehold;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/** Checks the headers that an application adds. A value may be a secret, so no error shows it. */
final class ExtraHeaders {
  private static final Pattern NAME = Pattern.compile("[\\w!#$%&'*+.^`|~-]+");
  private static final Pattern VALUE = Pattern.compile("[ -~\\t]*");

  /** The headers that the client or HTTP itself sets, or that would change a request's meaning. */
  private static final Pattern RESERVED =
      Pattern.compile(
          "(?i)accept-encoding|connection|content-(encoding|length|type)|expect|host|keep-alive|te"
              + "|if-(none-)?match|leasehold-.*|proxy-.*|trailer|transfer-encoding|upgrade"
              + "|user-agent");

  /** The limit for all names and values together. Gateways commonly refuse larger headers. */
  private static final int BYTES_MAX = 16 * 1024;

  private ExtraHeaders() {}

  /** Returns a copy with trimmed values, and without the headers whose value is blank. */
  static Map<String, String> checked(Map<String, String> headers, boolean hasCredential) {
    Objects.requireNonNull(headers, "headers").forEach(ExtraHeaders::check);
    Map<String, String> kept = new HashMap<>(headers);
    kept.replaceAll((name, value) -> value.strip());
    kept.values().removeIf(String::isEmpty);
    if (hasCredential && kept.keySet().stream().anyMatch("Authorization"::equalsIgnoreCase)) {
      throw refusal("Authorization", "is set by the client, because it has a credential");
    }
    int bytes =
        kept.keySet().stream().mapToInt(name -> name.length() + kept.get(name).length()).sum();
    if (bytes > BYTES_MAX) {
      throw new IllegalArgumentException(
          "headers: " + bytes + " bytes exceed the limit of " + BYTES_MAX);
    }
    return Map.copyOf(kept);
  }

  static boolean isWellFormed(String name, String value) {
    return NAME.matcher(name).matches() && VALUE.matcher(value).matches();
  }

  private static void check(String name, String value) {
    if (name == null || !NAME.matcher(name).matches()) {
      throw refusal(name, "is not the name of an HTTP header");
    }
    if (RESERVED.matcher(name).matches()) {
      throw refusal(name, "is set by the client or by HTTP itself");
    }
    if (value == null || !VALUE.matcher(value.strip()).matches()) {
      throw refusal(name, "needs a value of one line in printable ASCII");
    }
  }

  private static IllegalArgumentException refusal(String name, String why) {
    // The application may have passed a whole line such as "Name: secret" as the name.
    String withoutValue = String.valueOf(name).replaceFirst("(?s):.+", ":...");
    return new IllegalArgumentException("headers: " + Json.write(withoutValue) + " " + why);
  }
}
