package leasehold;

import java.net.ProtocolException;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;

/**
 * The failure of one HTTP request to one server, after which the transport may try again. Examples
 * are a timeout, a broken connection, a gateway's error page and a node without a leader.
 *
 * <p>The application never sees this exception. If the transport gives up, it turns the last
 * failure into an {@link UnavailableException}.
 */
final class AttemptFailure extends RuntimeException {
  private static final long serialVersionUID = 1;

  enum Kind {
    /** The failure may pass, so a later attempt at the same server can succeed. */
    TRANSIENT,
    /** The same server would fail in the same way again, as when the address is not Leasehold's. */
    LASTING,
    /** A lasting failure at the proxy or in the TLS handshake, so the request had no effect. */
    TURNED_AWAY
  }

  /** How many nested causes are examined. The JDK's TLS wraps an error in fewer exceptions. */
  private static final int CAUSES_MAX = 8;

  private final Kind kind;
  private final transient Problem problem;

  AttemptFailure(Kind kind, String message, Problem problem, Throwable cause) {
    super(message, cause, false, false);
    this.kind = kind;
    this.problem = problem;
  }

  /** The failure for a response that is not from Leasehold, such as a gateway's error page. */
  static AttemptFailure ofStatus(String message, int status, long retryAfterMs) {
    if (status == HttpProxy.LOGIN_REFUSED) {
      return new AttemptFailure(
          Kind.TURNED_AWAY, "the proxy refuses the login with HTTP 407", Problem.NONE, null);
    }
    Kind kind = status == 408 || status == 429 || status >= 500 ? Kind.TRANSIENT : Kind.LASTING;
    return new AttemptFailure(kind, message, Problem.of("", List.of(), retryAfterMs), null);
  }

  static AttemptFailure ofTunnel(int status, long retryAfterMs) {
    return ofStatus("the proxy refuses a CONNECT tunnel with HTTP " + status, status, retryAfterMs);
  }

  /** The failure for a response from Leasehold that answers another request. */
  static AttemptFailure ofMismatch() {
    return new AttemptFailure(
        Kind.TRANSIENT,
        "the answer belongs to another request: check any proxy or cache between the client and"
            + " the server",
        Problem.NONE,
        null);
  }

  /** Classifies the error, and names the server in the message. */
  static AttemptFailure at(String server, Throwable error) {
    AttemptFailure failure =
        Stream.iterate(error, Objects::nonNull, Throwable::getCause)
            .limit(CAUSES_MAX)
            .flatMap(cause -> recognize(cause).stream())
            .findFirst()
            .orElseGet(
                () -> new AttemptFailure(Kind.TRANSIENT, error.toString(), Problem.NONE, error));
    String message = server + ": " + failure.getMessage();
    return new AttemptFailure(failure.kind, message, failure.problem, failure.getCause());
  }

  private static Optional<AttemptFailure> recognize(Throwable error) {
    if (error instanceof AttemptFailure known) {
      return Optional.of(known);
    }
    if (error instanceof ProtocolException) {
      return of(Kind.LASTING, "the answer is not from Leasehold: " + error.getMessage(), error);
    }
    if (Tls.isCertificateFailure(error)) {
      return of(Kind.TURNED_AWAY, "a TLS certificate is refused: " + error.getMessage(), error);
    }
    if (Tls.isPlainAnswer(error)) {
      return of(Kind.TURNED_AWAY, "the port does not speak TLS: use http:// in its URL", error);
    }
    return Optional.empty();
  }

  private static Optional<AttemptFailure> of(Kind kind, String message, Throwable cause) {
    return Optional.of(new AttemptFailure(kind, message, Problem.NONE, cause));
  }

  boolean isLasting() {
    return kind != Kind.TRANSIENT;
  }

  boolean wasTurnedAway() {
    return kind == Kind.TURNED_AWAY;
  }

  long retryAfterMs() {
    return problem.retryAfterMs();
  }

  /**
   * The application's exception for a call that gives up after this failure.
   *
   * @param isMisconfigured whether the client has met only lasting failures since it was made
   */
  UnavailableException toUnavailable(boolean isMisconfigured) {
    return new UnavailableException(
        "no server could serve the request: " + getMessage(), problem, getCause(), isMisconfigured);
  }
}
