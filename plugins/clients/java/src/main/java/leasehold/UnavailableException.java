package leasehold;

/** No server could serve the call in time. */
public final class UnavailableException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  UnavailableException(String message, Json problem) {
    super(message, problem);
  }
}
