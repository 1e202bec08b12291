package leasehold;

/** The lock may be somebody else's. Work under it may be half done. */
public final class LockLostException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  LockLostException(String message, Json problem) {
    super(message, problem);
  }
}
