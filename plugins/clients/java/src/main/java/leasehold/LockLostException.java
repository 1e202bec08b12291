package leasehold;

/** The lock may be somebody else's. Work under it may be half done. */
public final class LockLostException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** An error without a code. */
  public LockLostException(String message) {
    this(message, Problem.NONE, null);
  }

  /** An error with the service's code. The cause may be null. */
  public LockLostException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  LockLostException(String message, Problem problem, Throwable cause) {
    super(message, problem, cause);
  }
}
