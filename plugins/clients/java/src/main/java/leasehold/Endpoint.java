package leasehold;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The parsed URL of a server or a proxy. {@link URI} cannot do the parsing, because it finds no
 * host in a name with an underscore, and Docker Compose gives such names to containers.
 *
 * @param host has brackets if it is an IPv6 address
 * @param authority the host, and the port if the URL has one
 * @param basePath the prefix of all routes, as behind a gateway, without a final slash
 */
record Endpoint(boolean isTls, String host, int port, String authority, String basePath) {
  static final String SERVER_EXAMPLE = "http://127.0.0.1:7070";

  private static final String LABEL = "\\w([\\w-]{0,61}\\w)?";
  private static final String NAME = LABEL + "(\\." + LABEL + ")*\\.?";
  private static final String IPV6 = "\\[[\\p{XDigit}:.]+(%[\\w.]+)?]";
  private static final String HOST = "(?<host>" + NAME + "|" + IPV6 + ")";
  private static final String AUTHORITY = "(?<authority>" + HOST + "(:(?<port>\\d{1,5}))?)";
  private static final Pattern URL =
      Pattern.compile("(?<scheme>(?i)https?)://" + AUTHORITY + "(?<path>(/[^@?#]*)?)");
  private static final String OCTET = "(25[0-5]|(2[0-4]|1?\\d)?\\d)";
  private static final Pattern IPV4 = Pattern.compile(OCTET + "(\\." + OCTET + "){3}");

  /**
   * The addresses that may be given without a scheme, and then mean {@code http://}. For another
   * machine, assuming plain HTTP could expose the credential.
   */
  private static final String LOOPBACK = "(localhost|127(\\." + OCTET + "){3}|\\[::1]):\\d+";

  /**
   * Matches a URL that was copied from the dashboard, and captures the server's URL before
   * {@code /ui}. A longer path such as {@code /ui/prod} matches only with a query or a fragment,
   * because without those it could be the base path of a node behind a gateway.
   */
  private static final String DASHBOARD = "^(\\w+://[^?#]+)/ui(/|(/[^/?#]*)?[?#].*)?$";

  private static final int PORT_MAX = 65_535;

  /** Parses a server's URL. It also accepts a loopback {@code host:port} or a dashboard's URL. */
  static Endpoint ofServer(String typed) {
    String url = typed.matches(LOOPBACK) ? "http://" + typed : typed.replaceFirst(DASHBOARD, "$1");
    return parse(url).orElseThrow(() -> malformed(typed, SERVER_EXAMPLE));
  }

  static Optional<Endpoint> parse(String url) {
    Matcher parts = URL.matcher(url);
    if (!parts.matches()) {
      return Optional.empty();
    }
    boolean isTls = parts.group("scheme").equalsIgnoreCase("https");
    int port =
        Integer.parseInt(Objects.requireNonNullElse(parts.group("port"), isTls ? "443" : "80"));
    if (port == 0 || port > PORT_MAX) {
      return Optional.empty();
    }
    try {
      String path = new URI(parts.group("path").replaceAll("/+$", "")).toASCIIString();
      return Optional.of(
          new Endpoint(isTls, parts.group("host"), port, parts.group("authority"), path));
    } catch (URISyntaxException malformed) {
      return Optional.empty();
    }
  }

  /** The error for a bad URL. It leaves out the URL's login, which may contain a password. */
  static IllegalArgumentException malformed(String url, String example) {
    String withoutPassword = url.replaceFirst("(?s)^(\\w+://)?.*@", "$1...@");
    return new IllegalArgumentException(
        Json.write(withoutPassword) + " is not a server or proxy URL like " + example);
  }

  boolean isIpAddress() {
    return host.startsWith("[") || IPV4.matcher(host).matches();
  }

  /** The host as a certificate spells it: without brackets, and without a final dot. */
  String certifiedName() {
    return host.replaceAll("^\\[|]$|\\.$", "");
  }

  @Override
  public String toString() {
    return (isTls ? "https://" : "http://") + authority + basePath;
  }
}
