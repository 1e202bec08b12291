package leasehold;

import java.util.Map;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * What all attempts of a call take from the thread that made it: headers, and a trace context.
 *
 * <p>The attempts run on the event loop, but a tracing agent must see them in the caller's context.
 * The client cannot ask the agent for that context without depending on the agent. So it uses what
 * every agent does for thread pools: the agent ties the current context to each task that is given
 * to a pool, and restores the context whenever that task runs, on any thread.
 *
 * <p>The caller's thread gives a task, the {@code carrier}, to a pool that only hands the task
 * back. Later the event loop runs the carrier, and sends the attempt from inside it.
 */
final class Caller {
  /** Where {@link #REJECTING} leaves the task that this thread has just given to it. */
  private static final ThreadLocal<Runnable> HANDED_BACK = new ThreadLocal<>();

  /**
   * The pool that hands tasks back. Because it is shut down, it starts no thread, and passes every
   * task to its handler for rejected tasks. By then the agent has tied the context to the task.
   */
  private static final ThreadPoolExecutor REJECTING =
      new ThreadPoolExecutor(
          0,
          1,
          0,
          TimeUnit.SECONDS,
          new SynchronousQueue<>(),
          (task, pool) -> HANDED_BACK.set(task));

  /** The caller of requests that belong to no call of the application, such as renewals. */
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

  /** Runs the action in the caller's trace context. Only the event loop may call this method. */
  void runInContext(Runnable action) {
    if (this == NOBODY) {
      action.run();
    } else {
      this.action = action;
      carrier.run();
    }
  }

  /** An agent may restore a task's context only once, so each carrier makes the next carrier. */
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
