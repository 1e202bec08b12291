package leasehold;

import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;

/**
 * One grant that this client holds. It links the application's {@link Guard} with the
 * {@link Keeper}, which renews and releases the grant. The keeper's monitor guards {@code renewal}
 * and {@code plan}.
 */
final class Hold {
  final Grant grant;
  final Renewal renewal;

  /** Whether the grant is the run of a job. */
  final boolean isRun;

  /** Whether the work is a leader's term, which has no outcome. */
  volatile boolean isTerm;

  // What the application has said about its work, for the release.
  volatile boolean hasFailed;
  volatile boolean hasSucceeded;
  volatile OptionalLong atLeastMs = OptionalLong.empty();

  /** Completes if the lock is lost while the work runs, which triggers the guard's callbacks. */
  final CompletableFuture<Renewal.Loss> lost = new CompletableFuture<>();

  /**
   * Completes when the keeper is done with the grant, with false if the grant is left to expire
   * after its TTL. If no renewal succeeds in time, the keeper drops the grant and completes this
   * future. The service may still have that grant, so closing the guard sends a release all the
   * same, and the keeper puts a new future here for it.
   */
  volatile CompletableFuture<Boolean> freed = new CompletableFuture<>();

  /** The lock's entry in the keeper's schedule, or null if nothing is scheduled for the lock. */
  Keeper.Plan plan;

  Hold(Grant grant, Renewal renewal, boolean isRun) {
    this.grant = grant;
    this.renewal = renewal;
    this.isRun = isRun;
  }

  /** The release as of now. A run that has lost its lock has failed, whatever it says itself. */
  Request.Release release() {
    Report.Outcome outcome = hasSucceeded ? Report.Outcome.SUCCEEDED : Report.Outcome.UNKNOWN;
    if ((hasFailed && !isTerm) || (isRun && renewal.loss().isPresent())) {
      outcome = Report.Outcome.FAILED;
    }
    return new Request.Release(grant, new Report(isRun, outcome, atLeastMs));
  }
}
