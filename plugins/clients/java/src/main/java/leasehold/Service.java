package leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** The lock service, real or fake. It is called on the event loop, and answers there. */
interface Service {
  /** A healthy service answers much sooner, also during an election. */
  long ATTEMPT_MAX_MS = 5_000;

  /** Bounds the open batches of the combiner, and the open requests of the keeper. */
  int CONNECTIONS_MAX = 64;

  /** How long the combiner and the keeper remember that a batch was refused. */
  long PAUSE_MAX_MS = 600_000;

  /** A checked answer, and a moment before its request left. */
  record Answer<T>(T value, Moment sent) {}

  /** Carries an error that goes to the caller as it is, even if its code would allow a retry. */
  final class FinalRefusal extends RuntimeException {
    private static final long serialVersionUID = 1;

    FinalRefusal(RuntimeException error) {
      super(error);
    }
  }

  /** Makes the request for each attempt, because the rest of a wait shrinks. */
  interface Source<T> {
    Request<T> next();

    Caller caller();

    /**
     * Returns whether the request is still wanted. If so, it may take effect from now on. Any
     * thread may call it.
     */
    default boolean beginSending() {
      return true;
    }

    /** The request that was sent last has had no effect, as when a proxy has turned it away. */
    default void onNotForwarded() {}

    /** Whether the first attempt may be part of a batch. */
    default boolean mayBeBatched() {
      return false;
    }

    /** The request may take effect until its batch has ended, even if the call is cancelled. */
    default void onJoinedBatch(CompletableFuture<?> batch) {}
  }

  /** The same request for each attempt. */
  record Fixed<T>(Request<T> next, Caller caller, boolean mayBeBatched) implements Source<T> {
    Fixed(Request<T> next, Caller caller) {
      this(next, caller, false);
    }
  }

  /**
   * Repeats a request until it is answered, the steady clock is at the deadline, or it is
   * cancelled. An attempt fails if it has no answer {@code timeoutMs} after the end of its wait.
   */
  <T> CompletableFuture<Answer<T>> call(Source<T> source, long deadlineMs, long timeoutMs);

  /**
   * Makes one attempt, which has no caller and waits for no other call. It ends at the limit, or if
   * it is cancelled. At an earlier time-out it calls {@code onOverdue} once, and further requests
   * avoid its server.
   */
  <T> CompletableFuture<Answer<T>> attempt(
      Request<T> request, long timeoutMs, long limitMs, Consumer<Throwable> onOverdue);

  /** Reads the clocks that this service's validities are counted on. Any thread may call it. */
  Moment now();

  /** Keeps no connection open from now on. Calls still work. */
  default void close() {}
}
