package leasehold;

import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.OptionalLong;

/**
 * What a release says about the work under the lock.
 *
 * <p>The run of a job reports in the body, because a gateway may strip headers. Any other grant may
 * be at a node of 0.8.0, which refuses those fields but ignores the header. Such a grant reports
 * only a failure, so that a healthy cycle costs no extra bytes.
 *
 * @param isRun whether the grant is the run of a job
 * @param atLeastMs replaces the run's at-least time, if present
 */
record Report(boolean isRun, Outcome outcome, OptionalLong atLeastMs) {
  enum Outcome {
    UNKNOWN,
    SUCCEEDED,
    FAILED
  }

  static final Report NONE = new Report(false, Outcome.UNKNOWN, OptionalLong.empty());

  Map<String, Object> fields() {
    Map<String, Object> fields = new HashMap<>();
    if (isRun && outcome != Outcome.UNKNOWN) {
      fields.put("outcome", outcome.name().toLowerCase(Locale.ROOT));
    }
    if (isRun && atLeastMs.isPresent()) {
      fields.put("at_least_ms", atLeastMs.getAsLong());
    }
    return fields;
  }

  Map<String, String> headers() {
    return !isRun && outcome == Outcome.FAILED ? Map.of("Work-Outcome", "failed") : Map.of();
  }
}
