package leasehold;

import java.time.Duration;
import java.util.List;

/** The lock is held, the wait is over or would deadlock, or the service shed the request. */
public final class NotAcquiredException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** An error with the code {@code held}. */
  public NotAcquiredException(String message) {
    this(message, Problem.of(Problem.HELD));
  }

  /** An error with all that the service can say about it. */
  public NotAcquiredException(
      String message, String code, List<String> holders, Duration retryAfter) {
    this(message, Problem.of(code, holders, Millis.of("retryAfter", retryAfter, 0)));
  }

  NotAcquiredException(String message, Problem problem) {
    super(message, problem, null);
  }

  /** The client ids of the first holders. */
  public List<String> holders() {
    return problem().holders();
  }
}
