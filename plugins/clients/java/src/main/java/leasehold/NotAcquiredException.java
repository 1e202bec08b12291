package leasehold;

import java.time.Duration;
import java.util.List;

/**
 * The lock was not granted: it is held, the wait has timed out or would deadlock, or the service
 * has shed the request because of load. {@link #code} tells these cases apart.
 */
public final class NotAcquiredException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  /** Makes an exception with the code {@code held}. */
  public NotAcquiredException(String message) {
    this(message, Problem.of(Problem.HELD));
  }

  /** Makes an exception with the given {@link #code}, {@link #holders} and {@link #retryAfter}. */
  public NotAcquiredException(
      String message, String code, List<String> holders, Duration retryAfter) {
    this(message, Problem.of(code, holders, Millis.of("retryAfter", retryAfter, 0)));
  }

  NotAcquiredException(String message, Problem problem) {
    super(message, problem, null);
  }

  /**
   * The client ids of the lock's holders. Of many holders, the service names only the first few.
   */
  public List<String> holders() {
    return problem().holders();
  }
}
