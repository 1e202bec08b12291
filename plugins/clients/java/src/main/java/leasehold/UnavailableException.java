package leasehold;

/** No server could serve the call in time, or the client is closed. */
public final class UnavailableException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** An error without a code. */
  public UnavailableException(String message) {
    this(message, Problem.NONE, null);
  }

  /** An error with the service's code. The cause may be null. */
  public UnavailableException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  UnavailableException(String message, Problem problem, Throwable cause) {
    super(message, problem, cause);
  }

  static UnavailableException closed() {
    return new UnavailableException("the client is closed");
  }
}
