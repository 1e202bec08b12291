package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.Set;

/** An error as the service describes it. A field that it has left out is empty or zero. */
record Problem(
    String code,
    String detail,
    String reason,
    String how,
    String policy,
    List<String> holders,
    long retryAfterMs) {
  static final Problem NONE = of("");

  // Codes are no enum, because a newer service may add some.
  static final String HELD = "held";
  static final String WAIT_TIMEOUT = "wait_timeout";
  static final String WOULD_DEADLOCK = "would_deadlock";
  static final String GRANT_ENDED = "grant_ended";
  static final String NOT_HOLDER = "not_holder";
  static final String POLICY_DENIED = "policy_denied";
  static final String NOT_FOUND = "not_found";
  static final String SHED = "shed";

  // NOT_FOUND ends no grant, because a renewal or a release gets it only at a wrong route.
  private static final Set<String> ENDED = Set.of(GRANT_ENDED, "lease_ended", NOT_HOLDER);
  private static final Set<String> OTHER_SERVER =
      Set.of("no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full");
  private static final Set<String> POLICY_FAILURES =
      Set.of("trap", "cpu", "memory", "stack", "bad_value", "held_back");

  /** The advice for a full queue is a prediction, and far too long once a slow holder has left. */
  private static final long QUEUE_FULL_PAUSE_MAX_MS = 5_000;

  static Problem of(String code) {
    return of(code, List.of(), 0);
  }

  static Problem of(String code, List<String> holders, long retryAfterMs) {
    Objects.requireNonNull(code, "code");
    return new Problem(code, "", "", "", "", List.copyOf(holders), retryAfterMs);
  }

  /** The problem that an error carries, or {@link #NONE}. The error may be null. */
  static Problem in(Throwable error) {
    return error instanceof LeaseholdException known ? known.problem() : NONE;
  }

  static Problem read(Json json) {
    Json.require(json.text("type").startsWith("urn:leasehold:problem:"));
    List<String> holders =
        json.list("holders").stream().map(holder -> holder.text("client_id")).toList();
    long retryAfterMs = Math.max(0, Math.min(json.number("retry_after_ms"), Millis.FOR_EVER));
    return new Problem(
        json.required("code", String.class),
        json.text("detail"),
        json.text("reason"),
        json.text("how"),
        json.text("policy"),
        holders,
        retryAfterMs);
  }

  /** How long a waiter that was shed stays away. */
  long shedPauseMs() {
    return reason.equals("queue_full")
        ? Math.min(retryAfterMs, QUEUE_FULL_PAUSE_MAX_MS)
        : retryAfterMs;
  }

  boolean meansNotFree() {
    return code.equals(HELD) || code.equals(WAIT_TIMEOUT);
  }

  /** A call that only tries answers "not free" for it, and throws nothing. */
  boolean endsTry() {
    return meansNotFree() || code.equals(WOULD_DEADLOCK);
  }

  boolean endsGrant() {
    return ENDED.contains(code);
  }

  /** Whether a request that went alone shows its grant's end. */
  boolean isAboutGrant() {
    return isDraining() || endsGrant();
  }

  boolean isExpiry() {
    return how.equals("expired");
  }

  /** An operator has forced a release, and the grant runs out without further renewals. */
  boolean isDraining() {
    return reason.equals("draining");
  }

  boolean needsOtherServer() {
    return OTHER_SERVER.contains(code);
  }

  /** A policy has failed on this very request. Repeats would get the caller held back. */
  boolean isPolicyFailure() {
    return POLICY_FAILURES.contains(reason);
  }

  RuntimeException toException(int status) {
    return switch (status) {
      case 401, 403 -> new DeniedException(detail, this, null);
      case 409, 410, 429 -> new NotAcquiredException(detail, this);
      case 400, 413, 422 -> new IllegalArgumentException(detail);
      default -> new UnavailableException(detail, this, null);
    };
  }
}
