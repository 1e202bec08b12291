package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLDecoder;
import java.util.Base64;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A forward proxy through which the client reaches its servers.
 *
 * @param headers the {@code Proxy-Authorization} header if the proxy's URL has a login, or none
 */
record HttpProxy(Endpoint endpoint, Map<String, String> headers) {
  static final int LOGIN_REFUSED = 407;

  private static final Pattern URL = Pattern.compile("http://((?<login>.*)@)?(?<address>[^/@]+)/?");
  private static final String EXAMPLE = "http://proxy.example:3128";

  static HttpProxy parse(String url) {
    Matcher parts = URL.matcher(url);
    if (!parts.matches()) {
      throw Endpoint.malformed(url, EXAMPLE);
    }
    Endpoint endpoint =
        Endpoint.parse("http://" + parts.group("address"))
            .orElseThrow(() -> Endpoint.malformed(url, EXAMPLE));
    String login = parts.group("login");
    try {
      return new HttpProxy(endpoint, login == null ? Map.of() : authorization(login));
    } catch (IllegalArgumentException badEscape) {
      // The decoder's exception is not attached, because its message shows a part of the password.
      throw Endpoint.malformed(url, EXAMPLE);
    }
  }

  private static Map<String, String> authorization(String login) {
    String pair = login.contains(":") ? login : login + ":";
    // URLDecoder is made for forms, and would turn a plus in the password into a space.
    byte[] decoded = URLDecoder.decode(pair.replace("+", "%2B"), UTF_8).getBytes(UTF_8);
    return Map.of("Proxy-Authorization", "Basic " + Base64.getEncoder().encodeToString(decoded));
  }

  /** The proxy's URL without its password, for logs and errors. */
  @Override
  public String toString() {
    return endpoint.toString();
  }
}
