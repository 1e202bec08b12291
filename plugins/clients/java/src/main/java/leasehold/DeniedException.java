package leasehold;

/**
 * The request was denied by a policy, or because the credential is missing, is not valid or does
 * not allow the request. An immediate retry does not help.
 */
public final class DeniedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Makes an exception whose {@link #code} is "". */
  public DeniedException(String message) {
    this(message, Problem.NONE, null);
  }

  /** Makes an exception with one of the service's error codes. The cause may be null. */
  public DeniedException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  DeniedException(String message, Problem problem, Throwable cause) {
    super(message, problem, cause);
  }
}
