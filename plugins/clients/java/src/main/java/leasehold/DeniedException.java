package leasehold;

/** A policy, a role or a missing credential refuses it. A retry does not help. */
public final class DeniedException extends LeaseholdException {
  private static final long serialVersionUID = 1;

  DeniedException(String message, Json problem) {
    super(message, problem);
  }
}
