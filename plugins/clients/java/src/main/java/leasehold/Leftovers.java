package leasehold;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * The queue of releases, and of withdrawals of abandoned acquires, whose first try has failed. It
 * repeats them in the background, one at a time, until Leasehold answers or the client is closed.
 * Only the event loop uses this class.
 *
 * <p>An entry is not dropped when its lock's TTL has passed, because a restart or a failover of the
 * service gives every grant its whole TTL again. Without the repeats, a lock that nobody uses would
 * block other clients for that long after an outage.
 */
final class Leftovers {
  /** The limit of the queue. It bounds the memory of a client that is cut off for a long time. */
  static final int ENTRIES_MAX = 10_000;

  /** An attempt waits this long for its answer. */
  static final long TIMEOUT_MS = 2_500;

  /**
   * The pause after a failure is random, between this time and twice this time, so that clients do
   * not all retry together after an outage.
   */
  private static final long PAUSE_MS = 500;

  /**
   * If an attempt has no outcome after this time, an OutOfMemoryError has dropped its callback, and
   * the entry is tried again. Without that, the queue would stop for good.
   */
  private static final long NO_OUTCOME_MS = 4 * TIMEOUT_MS;

  /**
   * One release or withdrawal.
   *
   * @param attempt starts a new attempt
   * @param freed completes when the entry leaves the queue, with whether the grant is gone
   */
  private record Entry(
      String resource, Supplier<CompletableFuture<?>> attempt, CompletableFuture<Boolean> freed) {}

  private final EventLoop loop;
  private final Deque<Entry> entries = new ArrayDeque<>();
  private final Alarm nextTurn;
  private boolean isClosed;

  Leftovers(EventLoop loop) {
    this.loop = loop;
    nextTurn = new Alarm(loop);
  }

  /**
   * Whether a request that failed with this error must be repeated: it met an outage, or was shed
   * (refused because of load).
   */
  static boolean needsRepeat(Throwable error) {
    return error instanceof UnavailableException || Problem.in(error).code().equals(Problem.SHED);
  }

  /** Whether the outcome shows that the grant is gone. The error is null after a success. */
  static boolean showsNoGrant(Throwable error) {
    return error == null
        || (error instanceof NotAcquiredException && !needsRepeat(error))
        || Problem.in(error).endsGrant();
  }

  /** Queues an entry. Returns false if the queue is full or closed, so the grant must expire. */
  boolean add(String resource, Supplier<CompletableFuture<?>> attempt) {
    if (isClosed) {
      return false;
    }
    if (entries.size() == ENTRIES_MAX) {
      String message = "the lock %s is left to its TTL, because %s releases wait to be repeated";
      loop.log().warn(message.formatted(Json.write(resource), ENTRIES_MAX));
      return false;
    }
    if (entries.isEmpty()) {
      pause();
    }
    entries.add(new Entry(resource, attempt, new CompletableFuture<>()));
    return true;
  }

  /** Completes when the present entries have left the queue, with whether all grants are gone. */
  CompletableFuture<Boolean> freed() {
    return Futures.allTrue(entries.stream().map(Entry::freed).toList());
  }

  /** Stops the repeats. The remaining grants expire after their TTL. */
  void close() {
    isClosed = true;
    nextTurn.clear();
    entries.forEach(entry -> entry.freed().complete(false));
    entries.clear();
  }

  private void pause() {
    nextTurn.set(PAUSE_MS + Millis.random(PAUSE_MS), this::tryFirst);
  }

  private void tryFirst() {
    Entry entry = entries.peekFirst();
    if (entry != null) {
      CompletableFuture<?> attempt = entry.attempt().get();
      nextTurn.set(NO_OUTCOME_MS, this::tryFirst);
      attempt.whenComplete((answer, error) -> onEnded(entry, Futures.unwrap(error)));
    }
  }

  private void onEnded(Entry entry, Throwable error) {
    if (entry != entries.peekFirst()) {
      return;
    }
    String name = Json.write(entry.resource());
    boolean isFreed = showsNoGrant(error);
    if (!isFreed) {
      loop.log().debug("the lock " + name + " is still not freed: " + error.getMessage());
    }
    if (!isFreed && needsRepeat(error)) {
      entries.addLast(entries.removeFirst());
      pause();
      return;
    }
    nextTurn.set(0, this::tryFirst);
    entries.removeFirst();
    entry.freed().complete(isFreed);
  }
}
