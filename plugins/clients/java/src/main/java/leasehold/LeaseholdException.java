package leasehold;

import java.time.Duration;

/**
 * The base class of the client's four errors: {@link NotAcquiredException},
 * {@link DeniedException}, {@link UnavailableException} and {@link LockLostException}. A wrong
 * argument causes an {@link IllegalArgumentException} instead.
 */
public abstract class LeaseholdException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private final transient Problem problem;

  LeaseholdException(String message, Problem problem, Throwable cause) {
    super(message, cause);
    this.problem = problem;
  }

  /** The service's error code, such as {@code held}, or "" if the service has given none. */
  public String code() {
    return problem().code();
  }

  /** How long the service asks the caller to wait before a retry, or zero if it has not said. */
  public Duration retryAfter() {
    return Duration.ofMillis(problem().retryAfterMs());
  }

  /** The service's description of the error. It is not serialised, so the field can be null. */
  Problem problem() {
    return problem == null ? Problem.NONE : problem;
  }
}
