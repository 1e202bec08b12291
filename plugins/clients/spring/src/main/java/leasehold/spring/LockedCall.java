package leasehold.spring;

import java.util.Optional;

/**
 * One call of a {@code @SchedulerLock} method, which tells its {@link Run} whether the method has
 * thrown. ShedLock itself tells neither a provider nor a listener.
 *
 * <p>The application chooses where ShedLock's advice runs. If that is outside ours, the run has
 * begun before the call, and the call finds it on the thread. Otherwise the run begins within the
 * call, and the provider hands it over. ShedLock then unlocks before the exception reaches us, so
 * the run puts its release off until the call ends.
 *
 * <p>The call goes by the lock's name, so that it never takes the run of an enclosing job, or of a
 * lock that the method takes itself.
 */
final class LockedCall {
  private static final ScopedValue<LockedCall> CURRENT = ScopedValue.newInstance();

  private final String name;

  /** Null unless the call has a run. A skipped call has none. */
  private Run run;

  private LockedCall(String name) {
    this.name = name;
  }

  /**
   * Calls the method, whose lock has this ShedLock name. It has failed if it throws, or returns
   * with its thread interrupted, as after Spring's shutdown has cut it short.
   */
  static Object observe(String name, ScopedValue.CallableOp<Object, Throwable> method)
      throws Throwable {
    LockedCall call = new LockedCall(name);
    JobLock.currentRun().ifPresent(call::offer);
    boolean hasSucceeded = false;
    try {
      Object result = ScopedValue.where(CURRENT, call).call(method);
      hasSucceeded = !Thread.currentThread().isInterrupted();
      return result;
    } finally {
      if (call.run != null) {
        call.run.stopFollowing(Optional.of(hasSucceeded));
      }
    }
  }

  /** The innermost call on this thread. */
  static Optional<LockedCall> current() {
    return CURRENT.isBound() ? Optional.of(CURRENT.get()) : Optional.empty();
  }

  /** Takes the run if it is this call's own. */
  void offer(Run begun) {
    if (run == null && begun.follow(name)) {
      run = begun;
    }
  }

  /**
   * Releases a run that ShedLock has unlocked, without an outcome. Advice between ours and
   * ShedLock's may retry the method, which would otherwise find its own lock still held.
   */
  void releaseEndedRun() {
    if (run != null && run.hasEnded()) {
      run.stopFollowing(Optional.empty());
      run = null;
    }
  }
}
