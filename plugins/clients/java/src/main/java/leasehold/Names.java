package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Objects;

/**
 * Checks, sorts and encodes the names of locks. Java's strings are UTF-16, but the service and the
 * other clients see a name as UTF-8.
 */
final class Names {
  /**
   * The order in which several locks are taken: by their bytes in UTF-8. String's own order differs
   * for some characters, so it could deadlock with a client in another language.
   */
  static final Comparator<String> ORDER =
      Comparator.comparing(name -> name.getBytes(UTF_8), Arrays::compareUnsigned);

  private Names() {}

  /**
   * Returns the name unless it is empty or has an unpaired surrogate. Encoding would turn such a
   * surrogate into "?", and the request would then name another lock.
   */
  static String checked(String name) {
    Objects.requireNonNull(name, "resource");
    if (name.isEmpty() || !UTF_8.newEncoder().canEncode(name)) {
      throw new IllegalArgumentException(
          "resource: " + Json.write(name) + " is empty or not valid Unicode");
    }
    return name;
  }

  static String percentEncoded(String name) {
    // URLEncoder is made for forms. These replacements give the encoding of a URL's path.
    return URLEncoder.encode(name, UTF_8)
        .replace("+", "%20")
        .replace("*", "%2A")
        .replace("%7E", "~")
        .replace("%2F", "/");
  }
}
