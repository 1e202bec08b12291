package leasehold;

import java.util.Map;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * What the HTTP requests of a call inherit from the application's thread that made the call: the
 * call's own headers, and the trace context of a tracing agent such as OpenTelemetry's.
 *
 * <p>The requests are sent from the client's event loop. Without this class, an agent would see no
 * trace on that thread, and the requests would be missing from the caller's trace. The client has
 * no dependencies, so it cannot ask the agent for the context. It relies instead on what agents do
 * for the JDK's thread pools: when a task is submitted, the agent attaches the current context to
 * the task, and when the task runs, on whichever thread, the agent restores that context.
 *
 * <ul>
 *   <li>On the caller's thread, {@link #ofThisThread} submits a task, the {@code carrier}, to a
 *       pool that runs nothing and only hands the task back. The carrier then has the caller's
 *       context.
 *   <li>On the event loop, {@link #runInContext} runs the carrier. The agent restores the context,
 *       and the carrier runs the action that sends the request.
 * </ul>
 *
 * <p>Without an agent, the carrier simply runs the action.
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

  /** A task that runs {@link #action}, and to which an agent has attached the caller's context. */
  private Runnable carrier;

  /** What the carrier does when it next runs. */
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

  /**
   * Makes a new carrier with the current trace context. An agent may restore a task's context only
   * once, and a call can need several requests. So each carrier, while it runs in the context,
   * makes the carrier for the next request.
   */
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
