package leasehold;

/**
 * The lock is lost, and another client may hold it. Stop the work that the lock protected, and bear
 * in mind that this work may be half done.
 */
public final class LockLostException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Makes an exception whose {@link #code} is "". */
  public LockLostException(String message) {
    this(message, Problem.NONE, null);
  }

  /** Makes an exception with one of the service's error codes. The cause may be null. */
  public LockLostException(String message, String code, Throwable cause) {
    this(message, Problem.of(code), cause);
  }

  LockLostException(String message, Problem problem, Throwable cause) {
    super(message, problem, cause);
  }
}
