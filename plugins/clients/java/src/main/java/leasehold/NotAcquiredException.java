package leasehold;

import java.util.List;

/** The lock is held, the wait is over, or the service shed the request. */
public final class NotAcquiredException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  NotAcquiredException(String message, Json problem) {
    super(message, problem);
  }

  /** The client ids of the first holders. */
  public List<String> holders() {
    return problem().list("holders").stream().map(it -> it.text("client_id")).toList();
  }
}
