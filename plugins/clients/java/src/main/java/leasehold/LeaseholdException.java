package leasehold;

import java.time.Duration;

/** One of the four ways in which a lock fails. A wrong argument is an IllegalArgumentException. */
public abstract class LeaseholdException extends RuntimeException {
  private static final long serialVersionUID = 1;
  private final transient Json problem;

  LeaseholdException(String message, Json problem) {
    super(message);
    this.problem = problem;
  }

  /** The service's code, or "" if it has not answered. */
  public String code() {
    return problem().text("code");
  }

  /** When the service asks to be called again, or zero. */
  public Duration retryAfter() {
    return Duration.ofMillis(problem().number("retry_after_ms"));
  }

  Json problem() {
    return problem == null ? Json.EMPTY : problem;
  }

  static RuntimeException refusal(int status, Json problem) {
    String detail = problem.text("detail");
    return switch (status) {
      case 401, 403 -> new DeniedException(detail, problem);
      case 409, 410, 429 -> new NotAcquiredException(detail, problem);
      case 400, 413, 422 -> new IllegalArgumentException(detail);
      default -> new UnavailableException(detail, problem);
    };
  }
}
