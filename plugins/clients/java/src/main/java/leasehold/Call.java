package leasehold;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/**
 * A call that the application has made, such as an acquire or a read. It runs on the event loop,
 * and the client's shutdown aborts it.
 *
 * <p>A call has three futures, because the application can cancel at any moment, even while a grant
 * is on its way. {@link #outcome} is what the work has produced, {@link #result} is what the
 * application sees, and {@link #finished} says that nothing remains to be done. If the application
 * has ended {@code result} before the value arrives, {@link #discard} disposes of the value, so
 * that no lock stays held without an owner.
 */
abstract class Call<T> {
  final Session session;

  /** The value or the error of the work. Only the event loop completes this future. */
  final CompletableFuture<T> outcome = new CompletableFuture<>();

  /** The application's future. Any thread may cancel or complete it, which aborts the call. */
  final CompletableFuture<T> result;

  /**
   * Completes when the application has its value, or when the clean-up after a failure is over. It
   * is false if the clean-up has failed, and a lock may be left to its TTL. A shutdown waits for
   * it.
   */
  final CompletableFuture<Boolean> finished = new CompletableFuture<>();

  private final Executor delivery;

  /** {@code delivery} completes {@code result}, and so runs the application's dependent stages. */
  Call(Session session, CompletableFuture<T> result, Executor delivery) {
    this.session = session;
    this.result = result;
    this.delivery = delivery;
  }

  /** Starts the work, which must complete {@link #outcome} in the end. */
  abstract void begin();

  /**
   * Disposes of a value that the application will not get, because it gave up just before. An
   * override must complete {@link #finished} when it has done so.
   */
  void discard(T value) {
    finished.complete(true);
  }

  /**
   * Passes the error to the application, and finishes. A call that may have left a grant or a place
   * in a queue overrides this method, and finishes only after its clean-up.
   */
  void fail(Throwable error) {
    tellCaller(error);
    finished.complete(true);
  }

  /** Starts the call, unless it is already cancelled. Only the event loop may call this method. */
  final void start() {
    Futures.step(finished, outcome, this::deliver, this::fail);
    Futures.always(result, () -> abort(CancellationException::new));
    if (!result.isDone()) {
      Futures.within(outcome, this::begin);
    }
  }

  /** Fails the call with this error, unless it has an outcome. Any thread may call this method. */
  final void abort(Supplier<RuntimeException> why) {
    if (!outcome.isDone()) {
      session.loop.execute(() -> outcome.completeExceptionally(why.get()));
    }
  }

  final void tellCaller(Throwable error) {
    Futures.within(result, () -> delivery.execute(() -> result.completeExceptionally(error)));
  }

  private void deliver(T value) {
    result.whenComplete(
        (delivered, error) -> {
          if (delivered == value) {
            finished.complete(true);
          } else {
            discard(value);
          }
        });
    Futures.within(result, () -> delivery.execute(() -> result.complete(value)));
  }
}
