package leasehold;

import java.time.Duration;

/** One of the four ways in which a lock fails. A wrong argument is an IllegalArgumentException. */
public abstract class LeaseholdException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private final transient Problem problem;

  LeaseholdException(String message, Problem problem, Throwable cause) {
    super(message, cause);
    this.problem = problem;
  }

  /** The service's code, or "" if it has not answered. */
  public String code() {
    return problem().code();
  }

  /** When the service asks to be called again, or zero. */
  public Duration retryAfter() {
    return Duration.ofMillis(problem().retryAfterMs());
  }

  /** A deserialized exception has none. */
  Problem problem() {
    return problem == null ? Problem.NONE : problem;
  }
}
