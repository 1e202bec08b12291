package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Objects;

/** The names of locks as UTF-8, which is how the service and the other clients see them. */
final class Names {
  /** The order of String is that of UTF-16, and would deadlock with other languages. */
  static final Comparator<String> ORDER =
      Comparator.comparing(name -> name.getBytes(UTF_8), Arrays::compareUnsigned);

  private Names() {}

  /** An encoder would turn half a surrogate pair into "?", and so into another lock's name. */
  static String checked(String name) {
    Objects.requireNonNull(name, "resource");
    if (name.isEmpty() || !UTF_8.newEncoder().canEncode(name)) {
      throw new IllegalArgumentException(
          "resource: " + Json.write(name) + " is empty or not valid Unicode");
    }
    return name;
  }

  static String percentEncoded(String name) {
    // The encoder is for forms, which differ from a path in these characters.
    return URLEncoder.encode(name, UTF_8)
        .replace("+", "%20")
        .replace("*", "%2A")
        .replace("%7E", "~")
        .replace("%2F", "/");
  }
}
