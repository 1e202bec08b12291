package leasehold;

import java.util.List;
import java.util.Map;

/**
 * The renewal of one grant. The {@link Keeper}, which looks after all locks of a client, sends it
 * as a request of its own or in a batch with others, and gets an {@link Outcome} for it.
 */
record Operation(Grant grant) {
  sealed interface Outcome {}

  /** The lock is valid for this long, counted from when the request was sent. */
  record Renewed(long validForMs) implements Outcome {}

  /** A gateway or a node refused the whole batch, which says nothing about this grant. */
  record Refused() implements Outcome {}

  /**
   * The operation has failed.
   *
   * @param cause the error of the whole request, or null if the service refused just this operation
   */
  record Failed(String message, Problem problem, Throwable cause) implements Outcome {
    /**
     * The outcome for each operation of a request that failed as a whole. The error's code is
     * dropped, because it is not about this grant, and must not end the lock.
     */
    static Failed ofRequest(Throwable error) {
      long retryAfterMs = Problem.in(error).retryAfterMs();
      return new Failed(error.getMessage(), Problem.of("", List.of(), retryAfterMs), error);
    }

    /** Whether Leasehold itself answered. It is false after a timeout or a gateway's error page. */
    boolean isFromLeasehold() {
      return cause == null || !Problem.in(cause).code().isEmpty();
    }
  }

  Map<String, Object> body() {
    return Map.of("op", "renew", "resource", grant.resource(), "token", grant.token());
  }

  /** Reads this operation's result in a batch. */
  Outcome read(Json result) {
    if (result.get("problem").isObject()) {
      Problem problem = Problem.read(result.get("problem"));
      return new Failed(problem.detail(), problem, null);
    }
    return readSuccess(result.get("renewed"));
  }

  Outcome readSuccess(Json body) {
    // A faulty proxy may deliver the answer to somebody's acquire, which has a validity too. Taking
    // it for a renewal would keep the guard valid while the lock expires.
    if (body.get("token").value() instanceof Long token && token != grant.token()) {
      throw AttemptFailure.ofMismatch();
    }
    return new Renewed(body.count("valid_for_ms"));
  }
}
