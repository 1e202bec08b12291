package leasehold;

/** No server could serve the call in time, or the client is closed. */
public final class UnavailableException extends LeaseholdException {
  private static final long serialVersionUID = 1;
  private final boolean isLasting;

  /** Makes an exception whose {@link #code} is "". */
  public UnavailableException(String message) {
    this(message, Problem.NONE, null);
  }

  /** Makes an exception with one of the service's error codes. The cause may be null. */
  public UnavailableException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  UnavailableException(String message, Problem problem, Throwable cause) {
    this(message, problem, cause, false);
  }

  UnavailableException(String message, Problem problem, Throwable cause, boolean isLasting) {
    super(message, problem, cause);
    this.isLasting = isLasting;
  }

  /**
   * Whether the client has met only failures that a retry cannot mend, such as a bad certificate or
   * a server that is not Leasehold. The client's settings are then probably wrong.
   */
  boolean isLasting() {
    return isLasting;
  }

  static UnavailableException closed() {
    return new UnavailableException("the client is closed");
  }
}
