package leasehold;

/**
 * Holds at most one timer of the event loop: the next step of some work, such as the next retry.
 * Only the event loop may use an alarm.
 *
 * <p>An OutOfMemoryError can abort a task of the loop or the callback of a future, which then never
 * runs again. A timer that is aborted in this way fires again. So work that must go on keeps its
 * alarm set while it awaits a callback, and the alarm resumes the work if the callback never comes.
 */
final class Alarm {
  private final EventLoop loop;
  private EventLoop.Timer timer;

  Alarm(EventLoop loop) {
    this.loop = loop;
  }

  /** Replaces the pending action. If there is no memory for the new timer, the old timer stays. */
  void set(long delayMs, Runnable action) {
    EventLoop.Timer next = loop.schedule(delayMs, action);
    clear();
    timer = next;
  }

  /**
   * Like {@link #set}, but keeps the pending action if that is due no later than the new action.
   */
  void setIfSooner(long delayMs, Runnable action) {
    if (timer == null || Moment.steadyMs() + delayMs < timer.dueMs) {
      set(delayMs, action);
    }
  }

  void clear() {
    if (timer != null) {
      timer.cancel();
      timer = null;
    }
  }

  /** Whether the alarm was never set, or was cleared. An alarm that has fired is not clear. */
  boolean isClear() {
    return timer == null;
  }
}
