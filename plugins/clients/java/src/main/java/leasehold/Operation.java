package leasehold;

import java.util.List;
import java.util.Locale;
import java.util.Map;

/** A renewal or a release that the keeper sends. */
record Operation(Kind kind, Grant grant) {
  enum Kind {
    RENEW,
    RELEASE
  }

  sealed interface Outcome {}

  record Renewed(long validForMs) implements Outcome {}

  record Released() implements Outcome {}

  /** The operation was in a refused batch, which says nothing about its grant. */
  record Refused() implements Outcome {}

  record Failed(String message, Problem problem, Throwable cause) implements Outcome {
    /** The failure of a whole request says nothing about a grant, so its code is dropped. */
    static Failed ofRequest(Throwable error) {
      long retryAfterMs = Problem.in(error).retryAfterMs();
      return new Failed(error.getMessage(), Problem.of("", List.of(), retryAfterMs), error);
    }

    boolean isFromLeasehold() {
      return cause == null || !Problem.in(cause).code().isEmpty();
    }
  }

  String verb() {
    return kind.name().toLowerCase(Locale.ROOT);
  }

  Map<String, Object> body() {
    return Map.of("op", verb(), "resource", grant.resource(), "token", grant.token());
  }

  /** Reads this operation's result in a batch. */
  Outcome read(Json result) {
    if (result.get("problem").isObject()) {
      Problem problem = Problem.read(result.get("problem"));
      return new Failed(problem.detail(), problem, null);
    }
    return readSuccess(result.get(kind == Kind.RENEW ? "renewed" : "released"));
  }

  Outcome readSuccess(Json body) {
    if (kind == Kind.RENEW) {
      // The answer to an acquire has a validity too, and must not pass for a renewal.
      if (body.get("token").value() instanceof Long token && token != grant.token()) {
        throw AttemptFailure.ofMismatch();
      }
      return new Renewed(body.count("valid_for_ms"));
    }
    body.required("released", Boolean.class);
    return new Released();
  }
}
