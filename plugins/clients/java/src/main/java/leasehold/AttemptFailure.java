package leasehold;

import java.net.ProtocolException;
import java.util.List;

/** An attempt has failed, and another one may succeed. */
final class AttemptFailure extends RuntimeException {
  private static final long serialVersionUID = 1;

  enum Kind {
    TRANSIENT,
    /** The same server would fail in the same way again. */
    LASTING
  }

  private final Kind kind;
  private final transient Problem problem;

  AttemptFailure(Kind kind, String message, Problem problem, Throwable cause) {
    super(message, cause, false, false);
    this.kind = kind;
    this.problem = problem;
  }

  /** For a response that is not from Leasehold. */
  static AttemptFailure ofStatus(String message, Response response) {
    int status = response.status();
    if (status == HttpProxy.LOGIN_REFUSED) {
      return new AttemptFailure(
          Kind.LASTING, "the proxy refuses the login with HTTP 407", Problem.NONE, null);
    }
    Kind kind = status == 408 || status == 429 || status >= 500 ? Kind.TRANSIENT : Kind.LASTING;
    return new AttemptFailure(
        kind, message, Problem.of("", List.of(), response.retryAfterMs()), null);
  }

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
    if (error instanceof AttemptFailure known) {
      return new AttemptFailure(
          known.kind, server + ": " + known.getMessage(), known.problem, null);
    }
    if (error instanceof ProtocolException) {
      String message = server + ": the answer is not from Leasehold: " + error.getMessage();
      return new AttemptFailure(Kind.LASTING, message, Problem.NONE, error);
    }
    if (Tls.isCertificateFailure(error)) {
      String message = server + ": a TLS certificate is refused: " + error.getMessage();
      return new AttemptFailure(Kind.LASTING, message, Problem.NONE, error);
    }
    return new AttemptFailure(Kind.TRANSIENT, server + ": " + error, Problem.NONE, error);
  }

  boolean isLasting() {
    return kind == Kind.LASTING;
  }

  long retryAfterMs() {
    return problem.retryAfterMs();
  }

  UnavailableException toUnavailable(boolean isMisconfigured) {
    return new UnavailableException(
        "no server could serve the request: " + getMessage(),
        problem,
        getCause(),
        isMisconfigured);
  }
}
