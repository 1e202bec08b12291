package leasehold;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * Repeats releases and withdrawals, one at a time, until Leasehold answers or the client is closed.
 * No clock can tell that a grant is gone, because a restart or a failover gives it its whole TTL
 * again. Only the event loop uses it.
 */
final class Leftovers {
  /** Bounds the memory of a client that is cut off for long. */
  static final int ENTRIES_MAX = 10_000;

  /** An attempt waits this long for its answer. */
  static final long TIMEOUT_MS = 2_500;

  /**
   * After a failure it pauses for one to two times this, so that clients do not return together.
   */
  private static final long PAUSE_MS = 500;

  /** Longer than any attempt with all its steps. Then a full heap has swallowed the outcome. */
  private static final long NO_OUTCOME_MS = 4 * TIMEOUT_MS;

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

  /** Whether a request that ended so has left the state of its grant open. */
  static boolean needsRepeat(Throwable error) {
    return error instanceof UnavailableException || Problem.in(error).code().equals(Problem.SHED);
  }

  /** Whether a request that ended so shows that the service has no such grant. */
  static boolean showsNoGrant(Throwable error) {
    return error == null
        || (error instanceof NotAcquiredException && !needsRepeat(error))
        || Problem.in(error).endsGrant();
  }

  /** Returns false if the grant is left to its TTL instead. */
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

  /** Says whether all was freed that is in the queue now. */
  CompletableFuture<Boolean> freed() {
    return Futures.allTrue(entries.stream().map(Entry::freed).toList());
  }

  /** Leaves the rest to their TTL. */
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
