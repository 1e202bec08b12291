package leasehold;

/**
 * The next step of some work on the event loop. A full heap can swallow a task or the callback of a
 * future, but not a timer. So work that must go on keeps its alarm set while it awaits a callback.
 */
final class Alarm {
  private final EventLoop loop;
  private EventLoop.Timer timer;

  Alarm(EventLoop loop) {
    this.loop = loop;
  }

  /** Replaces the earlier action, which stays if there is no memory for this one. */
  void set(long delayMs, Runnable action) {
    EventLoop.Timer next = loop.schedule(delayMs, action);
    clear();
    timer = next;
  }

  /** Like {@link #set}, but an action that is due no later stays. */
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

  boolean isClear() {
    return timer == null;
  }
}
