package leasehold;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/** The ended runs that a {@link MemoryService} remembers, and the service's rule for a repeat. */
final class MemoryJobs {
  private record Run(Request.Job job, long atLeastMs, boolean isGood) {}

  private static final int RUNS_MAX = 20;

  /** The runs of each job, the newest first. */
  private final Map<String, Deque<Run>> runs = new HashMap<>();

  /** Remembers a run. The fake grants at once, so the run has begun when it was due. */
  void add(String resource, Request.Job job, Report report) {
    Deque<Run> known = runs.computeIfAbsent(resource, _ -> new ArrayDeque<>());
    boolean isGood = report.outcome() == Report.Outcome.SUCCEEDED;
    known.addFirst(new Run(job, report.atLeastMs().orElse(job.atLeastMs()), isGood));
    if (known.size() > RUNS_MAX) {
      known.removeLast();
    }
  }

  /**
   * Whether a try would repeat a run. The fake and its callers share one clock, so the service's
   * two checks of the at-least time are one here. {@code asked} is empty for a try that is no job.
   */
  boolean hasRun(String resource, Optional<Request.Job> asked) {
    boolean needsSuccess = asked.filter(Request.Job::untilSuccess).isPresent();
    Optional<String> period = asked.flatMap(Request.Job::period);
    long nowMs = System.currentTimeMillis();
    return runs.getOrDefault(resource, new ArrayDeque<>()).stream()
        .filter(run -> run.isGood() || !needsSuccess)
        .anyMatch(
            run ->
                (period.isPresent() && period.equals(run.job().period()))
                    || Math.abs(nowMs - run.job().dueAtMs()) < run.atLeastMs());
  }
}
