package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.Set;

/**
 * An error response of the service, and the rules for what it means to the client. A field that the
 * service has left out is empty or zero. docs/api.md lists the codes.
 *
 * @param code the kind of error, such as {@code held}
 * @param detail the message for people
 * @param reason a finer cause within the code, such as {@code queue_full}
 * @param field the field of the request that is at fault
 * @param how how a grant has ended, such as {@code expired}
 * @param policy the policy that caused the error
 * @param holders the client ids of the lock's holders
 * @param retryAfterMs how long the service asks the client to wait before a retry
 */
record Problem(
    String code,
    String detail,
    String reason,
    String field,
    String how,
    String policy,
    List<String> holders,
    long retryAfterMs) {
  static final Problem NONE = of("");

  // The codes are strings and not an enum, because a newer service may add codes.
  static final String HELD = "held";
  static final String WAIT_TIMEOUT = "wait_timeout";
  static final String WOULD_DEADLOCK = "would_deadlock";
  static final String GRANT_ENDED = "grant_ended";
  static final String NOT_HOLDER = "not_holder";
  static final String POLICY_DENIED = "policy_denied";
  static final String NOT_FOUND = "not_found";
  static final String SHED = "shed";

  /**
   * The codes which say that a grant is gone. {@code not_found} is not among them, because a
   * renewal or a release gets it only from a wrong route, while the grant may still exist.
   */
  private static final Set<String> ENDED = Set.of(GRANT_ENDED, "lease_ended", NOT_HOLDER);

  /** The codes with which a node says that it cannot serve, although another node may. */
  private static final Set<String> OTHER_SERVER =
      Set.of("no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full");

  /** The reasons which say that a policy crashed or hit a limit, or has blocked this caller. */
  private static final Set<String> POLICY_FAILURES =
      Set.of("trap", "cpu", "memory", "stack", "bad_value", "held_back");

  /**
   * Caps the pause after a refusal because the lock's queue is full. The service predicts that
   * pause from recent hold times. After one long hold the prediction is far too long, and the
   * caller would sleep while the lock is free.
   */
  private static final long QUEUE_FULL_PAUSE_MAX_MS = 5_000;

  /** Follows the message with which a node of 0.8.0 refuses the unknown field {@code job}. */
  private static final String NO_JOBS =
      "; this node cannot run jobs: upgrade every node, and wait until `leasehold cluster status`"
          + " shows command version 9";

  static Problem of(String code) {
    return of(code, List.of(), 0);
  }

  static Problem of(String code, List<String> holders, long retryAfterMs) {
    Objects.requireNonNull(code, "code");
    return new Problem(code, "", "", "", "", "", List.copyOf(holders), retryAfterMs);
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
        json.text("field"),
        json.text("how"),
        json.text("policy"),
        holders,
        retryAfterMs);
  }

  /** How long to pause before a retry, after the service has shed the request because of load. */
  long shedPauseMs() {
    return reason.equals("queue_full")
        ? Math.min(retryAfterMs, QUEUE_FULL_PAUSE_MAX_MS)
        : retryAfterMs;
  }

  /**
   * Whether the service has only delayed an acquire, because it suspects that the holders have
   * stalled. That is never the caller's result.
   */
  boolean isDelay() {
    return code.equals(SHED) && reason.equals("holders_stalled");
  }

  boolean meansNotFree() {
    return code.equals(HELD) || code.equals(WAIT_TIMEOUT);
  }

  /**
   * Whether {@code tryAcquire} and {@code runIfFree} report this as "not free" instead of throwing.
   */
  boolean endsTry() {
    return meansNotFree() || code.equals(WOULD_DEADLOCK);
  }

  boolean endsGrant() {
    return ENDED.contains(code);
  }

  /**
   * Whether the error of a request for one lock says that its grant has ended or is about to end.
   */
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

  /**
   * Whether a policy has failed on this request. The client must not retry, because the service
   * blocks a caller whose requests keep making a policy fail.
   */
  boolean isPolicyFailure() {
    return POLICY_FAILURES.contains(reason);
  }

  RuntimeException toException(int status) {
    if (field.equals("job")) {
      // The cluster is too old for jobs. A caller could take a NotAcquiredException for a skip.
      return new IllegalArgumentException(status == 400 ? detail + NO_JOBS : detail);
    }
    return switch (status) {
      case 401, 403 -> new DeniedException(detail, this, null);
      case 409, 410, 429 -> new NotAcquiredException(detail, this);
      case 400, 413, 422 -> new IllegalArgumentException(detail);
      default -> new UnavailableException(detail, this, null);
    };
  }
}
