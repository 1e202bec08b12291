package leasehold;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * The lock service as the rest of the client sees it. {@link Transport} implements it over HTTP,
 * and {@link MemoryService} in memory for tests. It is called on the event loop, and completes its
 * futures there.
 *
 * <p>A call, such as one acquire, consists of attempts. Each attempt is one HTTP request, or one
 * operation in a batch, which is a request that carries several calls.
 */
interface Service {
  /**
   * The longest timeout of an attempt. A healthy service answers sooner, even during an election.
   */
  long ATTEMPT_MAX_MS = 5_000;

  /**
   * Limits the batches in flight of the {@link Combiner}, which joins concurrent acquires and
   * releases. It separately limits the requests of the {@link Keeper}, which renews the locks.
   */
  int CONNECTIONS_MAX = 64;

  /**
   * How long a gateway's refusal of a batch counts. If the batch was the combiner's, the combiner
   * sends single calls meanwhile. If it was the keeper's, the keeper sends smaller batches.
   */
  long PAUSE_MAX_MS = 600_000;

  /**
   * The value of a response that has passed its checks.
   *
   * @param sent a moment just before the request was sent, from which a lock's validity counts
   */
  record Answer<T>(T value, Moment sent) {}

  /**
   * Wraps an error that must reach the application unchanged, even if its code would allow a retry.
   * The fake uses it for the errors that a test injects.
   */
  final class FinalRefusal extends RuntimeException {
    private static final long serialVersionUID = 1;

    FinalRefusal(RuntimeException error) {
      super(error);
    }
  }

  /**
   * Supplies the request for each attempt of a call, and learns which attempts may have taken
   * effect. An acquire needs both: its remaining wait shrinks from attempt to attempt, and after a
   * failure it must know whether there is anything to withdraw.
   */
  interface Source<T> {
    Request<T> next();

    Caller caller();

    /**
     * Is called just before a request is sent, and returns whether the request is still wanted.
     * After true, the request must be assumed to take effect.
     */
    default boolean beginSending() {
      return true;
    }

    /** Reports that the last request had no effect after all, as when a proxy has refused it. */
    default void onNotForwarded() {}

    /** Whether the first attempt may be part of a batch. */
    default boolean mayBeBatched() {
      return false;
    }

    /**
     * Reports that the attempt is in a batch. It may take effect until that batch has ended, even
     * if the call is cancelled.
     */
    default void onJoinedBatch(CompletableFuture<?> batch) {}
  }

  /** A source that supplies the same request for each attempt. */
  record Fixed<T>(Request<T> next, Caller caller, boolean mayBeBatched) implements Source<T> {
    Fixed(Request<T> next, Caller caller) {
      this(next, caller, false);
    }
  }

  /**
   * Repeats a request until it is answered, the monotonic clock reaches {@code deadlineMs}, or the
   * future is cancelled. Each attempt gets at most {@code timeoutMs} for its answer, on top of its
   * wait for the lock.
   */
  <T> CompletableFuture<Answer<T>> call(Source<T> source, long deadlineMs, long timeoutMs);

  /**
   * Makes a single attempt for background work such as a renewal. It has no caller's headers, and
   * never queues behind other calls. It stays open for up to {@code limitMs}, unless it is
   * cancelled. If it has no answer after {@code timeoutMs}, it calls {@code onOverdue} once, and
   * further requests avoid its server.
   */
  <T> CompletableFuture<Answer<T>> attempt(
      Request<T> request, long timeoutMs, long limitMs, Consumer<Throwable> onOverdue);

  /** Reads the clocks that this service's validities are counted on. Any thread may call it. */
  Moment now();

  /** Closes the idle connections. Calls still work, but their connections are not kept. */
  default void close() {}
}
