package leasehold;

import java.util.List;
import java.util.Locale;
import java.util.Map;

/** A renewal or a release within a batch. */
record Operation(Kind kind, Grant grant) {
  enum Kind {
    RENEW,
    RELEASE
  }

  sealed interface Outcome {}

  record Renewed(long validForMs) implements Outcome {}

  record Released() implements Outcome {}

  record Failed(String message, Problem problem, Throwable cause) implements Outcome {
    /** A failure of the whole batch says nothing about a grant, so its code is dropped. */
    static Failed ofBatch(Throwable error) {
      long retryAfterMs =
          error instanceof LeaseholdException known ? known.problem().retryAfterMs() : 0;
      return new Failed(error.getMessage(), Problem.of("", List.of(), retryAfterMs), error);
    }
  }

  Map<String, Object> body() {
    return Map.of(
        "op",
        kind.name().toLowerCase(Locale.ROOT),
        "resource",
        grant.resource(),
        "token",
        grant.token());
  }

  Outcome read(Json result) {
    if (result.get("problem").isObject()) {
      Problem problem = Problem.read(result.get("problem"));
      return new Failed(problem.detail(), problem, null);
    }
    if (kind == Kind.RENEW) {
      return new Renewed(result.get("renewed").count("valid_for_ms"));
    }
    result.get("released").required("released", Boolean.class);
    return new Released();
  }
}
