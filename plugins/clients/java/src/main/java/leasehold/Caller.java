package leasehold;

import java.util.Map;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * What all attempts of a call take from the thread that made it: headers, and a trace context.
 *
 * <p>A tracing agent ties the current context to each task that is given to a thread pool, and
 * restores it while the task runs. So a task that a pool has handed back carries that context to
 * any later time, with no dependency on the agent.
 */
final class Caller {
  private static final ThreadLocal<Runnable> HANDED_BACK = new ThreadLocal<>();

  /** It is shut down, so it starts no thread and rejects every task. */
  private static final ThreadPoolExecutor REJECTING =
      new ThreadPoolExecutor(
          0,
          1,
          0,
          TimeUnit.SECONDS,
          new SynchronousQueue<>(),
          (task, pool) -> HANDED_BACK.set(task));

  /** For what the client does by itself. */
  static final Caller NOBODY = new Caller(Map.of());

  static {
    REJECTING.shutdown();
  }

  private final Map<String, String> headers;
  private Runnable carrier;
  private Runnable action;

  private Caller(Map<String, String> headers) {
    this.headers = headers;
  }

  static Caller ofThisThread(Map<String, String> headers) {
    Caller caller = new Caller(headers);
    caller.captureContext();
    return caller;
  }

  Map<String, String> headers() {
    return headers;
  }

  /** Only the event loop calls it. */
  void runInContext(Runnable action) {
    if (this == NOBODY) {
      action.run();
    } else {
      this.action = action;
      carrier.run();
    }
  }

  /** An agent may restore a context only once, so each run captures it for the next. */
  private void captureContext() {
    REJECTING.execute(
        () -> {
          captureContext();
          action.run();
        });
    carrier = HANDED_BACK.get();
    HANDED_BACK.remove();
  }
}
