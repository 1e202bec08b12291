package leasehold;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/** A lock that is renewed until it is closed or lost. Any thread may use it. */
public final class Guard implements AutoCloseable {
  /** A lock is uncertain while it is valid and its last renewal has failed. Lost is final. */
  public enum State {
    HELD,
    UNCERTAIN,
    LOST
  }

  /** Ends {@link #close} even if an OutOfMemoryError has swallowed the release's own time-out. */
  static final long CLOSE_MAX_MS = 2 * Service.ATTEMPT_MAX_MS;

  final Hold hold;

  private final Session session;
  private final Keeper keeper;
  private final Object closeLock = new Object();
  private boolean isClosed;

  Guard(Session session, Hold hold) {
    this.session = session;
    this.hold = hold;
    keeper = session.keeper;
  }

  /** The name of the lock. */
  public String resource() {
    return hold.grant.resource();
  }

  /** Give it to the storage before the first read and with every write. */
  public long token() {
    return hold.grant.token();
  }

  /**
   * The number of this permit, from 0 to one less than the permits. No other holder has it.
   *
   * @throws IllegalStateException if the request had no {@link LockRequest#permits}
   */
  public int slot() {
    return hold.grant
        .slot()
        .orElseThrow(
            () ->
                new IllegalStateException(
                    "the lock " + Json.write(resource()) + " was acquired without permits"));
  }

  /** The headers for HTTP storage behind a fence. */
  public Map<String, String> headers() {
    return Map.of(
        "Fencing-Resource", Names.percentEncoded(resource()),
        "Fencing-Token", Long.toString(token()),
        "Fencing-Mode", hold.grant.mode().wireName());
  }

  /** How long the lock is certain to last from now: zero once it is lost or closed. */
  public Duration remaining() {
    return Duration.ofMillis(keeper.remainingMs(hold));
  }

  /** The state now. */
  public State state() {
    return keeper.state(hold);
  }

  /** Throws {@link LockLostException} unless the lock is valid now. */
  public void check() {
    if (state() == State.LOST) {
      throwIfLost();
      throw new LockLostException("the lock " + resource() + " was released");
    }
  }

  /** Calls back once, on another thread, if the lock is lost before it is closed. It may block. */
  public void onLost(Consumer<? super LockLostException> callback) {
    Objects.requireNonNull(callback, "callback");
    Executor worker = session.workers.immediate();
    // Not thenAcceptAsync, which would swallow what the callback throws.
    hold.lost.thenAccept(loss -> worker.execute(() -> callback.accept(toException(loss))));
  }

  /** Interrupts the calling thread if the lock is lost, but never once the guard is closed. */
  public void interruptOnLoss() {
    Thread worker = Thread.currentThread();
    onLost(
        loss -> {
          synchronized (closeLock) {
            if (!isClosed) {
              worker.interrupt();
            }
          }
        });
  }

  /**
   * Frees the lock, and throws {@link LockLostException} if it was lost first. A second call does
   * nothing. An interrupt does not stop the release, and stays set. If the service cannot be
   * reached, the client repeats the release in the background.
   */
  @Override
  public void close() {
    close(session.releasingCaller());
  }

  /** Like {@link #close}, without blocking. Cancelling the future does not stop the release. */
  public CompletableFuture<Void> closeAsync() {
    return closeAsync(session.releasingCaller());
  }

  void close(Caller caller) {
    beginClose(caller).ifPresent(this::awaitRelease);
  }

  void closeUnused(Caller caller) {
    try {
      close(caller);
    } catch (LockLostException ignored) {
      // No work has run under the lock.
    }
  }

  CompletableFuture<Void> closeAsync(Caller caller) {
    if (!markClosed()) {
      return CompletableFuture.completedFuture(null);
    }
    CompletableFuture<Void> released = releaseNow(caller);
    return released
        .exceptionally(error -> null)
        .thenRunAsync(() -> finishClose(released), session.workers.completions());
  }

  /** Begins the release, which goes to {@link #finishClose}. Empty if the guard is closed. */
  Optional<CompletableFuture<Void>> beginClose(Caller caller) {
    return markClosed() ? Optional.of(releaseNow(caller)) : Optional.empty();
  }

  void keepAtLeast(long atLeastMs) {
    keeper.keepAtLeast(hold, atLeastMs);
  }

  /** Like {@link #close}, but the grant stays for its at-least time. */
  void endTask() {
    if (markClosed()) {
      awaitRelease(keeper.endWork(hold, session.releasingCaller()));
    }
  }

  /** A task that closes its own guard gives up the at-least time. */
  private CompletableFuture<Void> releaseNow(Caller caller) {
    keepAtLeast(0);
    return keeper.endWork(hold, caller);
  }

  private void awaitRelease(CompletableFuture<Void> released) {
    Futures.awaitUninterruptibly(released, CLOSE_MAX_MS);
    finishClose(released);
  }

  private boolean markClosed() {
    synchronized (closeLock) {
      boolean wasOpen = !isClosed;
      isClosed = true;
      return wasOpen;
    }
  }

  /** Logs a release that fails, and throws if the lock was lost. */
  void finishClose(CompletableFuture<Void> released) {
    released.whenComplete(
        (done, error) -> {
          if (error != null) {
            String message =
                Leftovers.needsRepeat(error)
                    ? "releasing the lock %s failed, and is repeated in the background: %s"
                    : "releasing the lock %s failed, so it may still be held: %s";
            String warning = message.formatted(Json.write(resource()), error.getMessage());
            session.loop.log().warn(warning);
          }
        });
    throwIfLost();
  }

  private void throwIfLost() {
    Optional<Renewal.Loss> loss = keeper.loss(hold);
    if (loss.isPresent()) {
      throw toException(loss.get());
    }
  }

  /** Each caller gets its own: an exception cannot suppress itself in try-with-resources. */
  private LockLostException toException(Renewal.Loss loss) {
    return new LockLostException(
        "the lock " + resource() + " is lost: " + loss.reason(), loss.problem(), loss.cause());
  }
}
