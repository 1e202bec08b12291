package leasehold;

/** A policy, a role or a missing credential refuses it. A retry does not help. */
public final class DeniedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** An error without a code. */
  public DeniedException(String message) {
    this(message, Problem.NONE, null);
  }

  /** An error with the service's code. The cause may be null. */
  public DeniedException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  DeniedException(String message, Problem problem, Throwable cause) {
    super(message, problem, cause);
  }
}
