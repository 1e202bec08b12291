package leasehold;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/** A call of the application. It runs on the event loop, and a shutdown ends it. */
abstract class Call<T> {
  final Session session;

  /** Only the loop completes it. */
  final CompletableFuture<T> outcome = new CompletableFuture<>();

  /** The caller's future, which anybody may complete. */
  final CompletableFuture<T> result;

  /** Completes when the caller has the result, or the clean-up is over: with false if it failed. */
  final CompletableFuture<Boolean> finished = new CompletableFuture<>();

  private final Executor delivery;

  /** The caller's future is completed through {@code delivery}. */
  Call(Session session, CompletableFuture<T> result, Executor delivery) {
    this.session = session;
    this.result = result;
    this.delivery = delivery;
  }

  abstract void begin();

  /** Finishes after a caller that has given up just before it got the value. It may clean up. */
  void discard(T value) {
    finished.complete(true);
  }

  /** Tells the caller, and finishes. A call that may have left something cleans up in between. */
  void fail(Throwable error) {
    tellCaller(error);
    finished.complete(true);
  }

  /** Only the event loop calls it. */
  final void start() {
    Futures.step(finished, outcome, this::deliver, this::fail);
    Futures.always(result, () -> abort(CancellationException::new));
    if (!result.isDone()) {
      Futures.within(outcome, this::begin);
    }
  }

  /** Ends the wait. Any thread may call it. */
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
