package leasehold;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;

/**
 * A held lock. The client renews it in the background until the guard is closed or the lock is
 * lost. Any thread may use a guard.
 *
 * <p>A lock can be lost while the work runs, for example in an outage or a long pause of the
 * process. So call {@link #check} before each step, or register {@link #onLost}. A pause can still
 * come just after a check, so also give the {@link #token} to storage that refuses stale tokens.
 */
public final class Guard implements AutoCloseable {
  /**
   * Whether the work may rely on the lock. {@code HELD}: the lock is valid. {@code UNCERTAIN}: it
   * is still valid, but its last renewal has failed. {@code LOST}: it is lost or closed, for good.
   */
  public enum State {
    HELD,
    UNCERTAIN,
    LOST
  }

  /**
   * {@link #close} waits this long at most. The release has a shorter timeout of its own, but an
   * OutOfMemoryError can drop the callback that reports it.
   */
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

  /**
   * The fencing token, which is higher than that of every earlier grant. Give it to the storage
   * before the first read and with every write, so that the storage can refuse an earlier holder.
   */
  public long token() {
    return hold.grant.token();
  }

  /**
   * The number of this permit of a semaphore, from 0 to the number of permits minus one. No other
   * current holder has the same number.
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

  /** The headers that carry the lock's name, token and mode to HTTP storage that checks tokens. */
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

  /** The lock's state at this moment. It is computed from the clocks, without a request. */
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

  /**
   * Calls the callback once, on another thread, if the lock is lost before the guard is closed. The
   * callback may block.
   */
  public void onLost(Consumer<? super LockLostException> callback) {
    Objects.requireNonNull(callback, "callback");
    Executor worker = session.workers.immediate();
    // thenAcceptAsync would hide what the callback throws in a future that nobody reads.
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
   * Makes the release say that the work has failed. Call it where the client cannot see a failure:
   * in a try-with-resources block, or in a task that catches its own exception. It has no effect
   * once the guard is closed.
   */
  public void fail() {
    hold.hasFailed = true;
  }

  /**
   * Releases the lock, and throws {@link LockLostException} if it was lost first. A second call
   * does nothing. An interrupt does not stop the release, and the thread's interrupt flag stays
   * set. If the service cannot be reached, the client repeats the release in the background.
   *
   * <p>A job's task that closes its own guard gives up the at-least time. Its run then has no
   * outcome, unless it has called {@link #fail} first.
   */
  @Override
  public void close() {
    hold.atLeastMs = OptionalLong.of(0);
    close(session.releasingCaller());
  }

  /** Like {@link #close}, without blocking. Cancelling the future does not stop the release. */
  public CompletableFuture<Void> closeAsync() {
    hold.atLeastMs = OptionalLong.of(0);
    return closeAsync(session.releasingCaller());
  }

  void close(Caller caller) {
    if (markClosed()) {
      Futures.awaitUninterruptibly(keeper.endWork(hold, caller), CLOSE_MAX_MS);
      throwIfLost();
    }
  }

  CompletableFuture<Void> closeAsync(Caller caller) {
    if (!markClosed()) {
      return CompletableFuture.completedFuture(null);
    }
    return keeper
        .endWork(hold, caller)
        .exceptionally(error -> null)
        .thenRunAsync(this::throwIfLost, session.workers.completions());
  }

  /** Returns whether the guard was open. The caller must then have the keeper free the grant. */
  boolean markClosed() {
    synchronized (closeLock) {
      boolean wasOpen = !isClosed;
      isClosed = true;
      return wasOpen;
    }
  }

  void throwIfLost() {
    Optional<Renewal.Loss> loss = keeper.loss(hold);
    if (loss.isPresent()) {
      throw toException(loss.get());
    }
  }

  boolean wasLost() {
    return keeper.loss(hold).isPresent();
  }

  /**
   * Makes a new exception for each throw. If {@code check} and {@code close} threw the same object,
   * try-with-resources would fail, because an exception cannot suppress itself.
   */
  private LockLostException toException(Renewal.Loss loss) {
    return new LockLostException(
        "the lock " + resource() + " is lost: " + loss.reason(), loss.problem(), loss.cause());
  }
}
