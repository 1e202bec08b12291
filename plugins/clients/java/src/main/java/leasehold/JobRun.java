package leasehold;

import java.time.Duration;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;

/**
 * One run of a scheduled job, from {@link LockRequest#tryBeginRun}. It is for frameworks that take
 * a lock in one call and release it in another. Applications use {@link LockRequest#runIfFree}.
 *
 * <p>The run has no outcome unless you call {@link #succeed} or {@link Guard#fail} before you close
 * it, or its lock is lost. Any thread may use it.
 */
public final class JobRun implements AutoCloseable {
  /** The service would refuse a release with a longer time, and the lock would stay held. */
  private static final long AT_LEAST_MAX_MS = Duration.ofDays(400).toMillis();

  private final Acquisition acquisition;
  private final Guard guard;
  private final long beganMs = Moment.steadyMs();

  JobRun(Acquisition acquisition, Guard guard) {
    this.acquisition = acquisition;
    this.guard = guard;
  }

  /** The run's lock. Close the run and not this guard, which would give up the at-least time. */
  public Guard guard() {
    return guard;
  }

  /** Notes that the work is done. {@link Guard#fail} and a lost lock take precedence. */
  public void succeed() {
    guard.hold.hasSucceeded = true;
  }

  /**
   * Makes the run's at-least time end this long from now, but at most 400 days after the grant. The
   * service learns of it with the release.
   */
  public void restartAtLeast(Duration atLeast) {
    long sinceGrantMs = Moment.steadyMs() - beganMs + Millis.of("atLeast", atLeast, 0);
    guard.hold.atLeastMs = OptionalLong.of(Math.min(sinceGrantMs, AT_LEAST_MAX_MS));
  }

  /**
   * Frees the lock so that the grant does not count as a run. Call it instead of {@link #close} if
   * the work has not begun. In an outage, the client repeats the request in the background.
   */
  public void withdraw() {
    acquisition.withdrawGrant(guard);
    Futures.awaitUninterruptibly(guard.hold.freed, Guard.CLOSE_MAX_MS);
  }

  /** Ends the run, and releases its lock as {@link Guard#close} does. */
  @Override
  public void close() {
    guard.close(acquisition.session.releasingCaller());
  }

  /** Like {@link #close}, without blocking. */
  public CompletableFuture<Void> closeAsync() {
    return guard.closeAsync(acquisition.session.releasingCaller());
  }
}
