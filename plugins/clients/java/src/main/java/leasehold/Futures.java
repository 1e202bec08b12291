package leasehold;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Helpers for chaining and awaiting {@link CompletableFuture}s. None of them uses the common
 * ForkJoinPool, because the application may keep that pool busy.
 *
 * <p>The client's asynchronous work has one future for its overall outcome, here called
 * {@code whole}, and one for each {@code step} on the way. The helpers skip all further steps once
 * {@code whole} is done, as after a cancellation. They also fail {@code whole} with whatever a
 * callback throws, which would otherwise go unnoticed and leave the caller waiting.
 */
final class Futures {
  interface Action {
    void run() throws IOException;
  }

  interface Handler<T> {
    void accept(T value) throws IOException;
  }

  private Futures() {}

  /**
   * Passes the step's value or error to a handler, unless {@code whole} is done by then. If the
   * handler throws, {@code whole} fails.
   */
  static <T> void step(
      CompletableFuture<?> whole,
      CompletableFuture<T> step,
      Handler<T> onValue,
      Consumer<Throwable> onError) {
    step.whenComplete(
        (value, error) -> {
          if (error == null) {
            within(whole, () -> onValue.accept(value));
          } else {
            within(whole, () -> onError.accept(unwrap(error)));
          }
        });
  }

  /**
   * Passes the step's value to the handler. If the step or the handler fails, {@code whole} fails.
   */
  static <T> void step(CompletableFuture<?> whole, CompletableFuture<T> step, Handler<T> onValue) {
    step(whole, step, onValue, whole::completeExceptionally);
  }

  /** Runs the action unless {@code whole} is done. If the action throws, {@code whole} fails. */
  static void within(CompletableFuture<?> whole, Action action) {
    try {
      if (!whole.isDone()) {
        action.run();
      }
    } catch (IOException | RuntimeException | Error error) {
      whole.completeExceptionally(error);
    }
  }

  /** Runs the action when the future succeeds, fails or is cancelled. */
  static void always(CompletableFuture<?> future, Runnable action) {
    future.whenComplete((value, error) -> action.run());
  }

  static CompletableFuture<Void> all(List<? extends CompletableFuture<?>> futures) {
    return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
  }

  static CompletableFuture<Boolean> allTrue(List<CompletableFuture<Boolean>> futures) {
    return all(futures)
        .handle(
            (done, error) -> error == null && futures.stream().allMatch(CompletableFuture::join));
  }

  /** Starts a daemon thread that does the work, and puts its result or error into the outcome. */
  static <T> Thread onNewThread(String name, Callable<T> work, CompletableFuture<T> outcome) {
    Runnable reporting =
        () -> {
          try {
            outcome.complete(work.call());
          } catch (Throwable error) {
            outcome.completeExceptionally(error);
          }
        };
    Thread thread = Workers.daemons(name).newThread(reporting);
    thread.start();
    return thread;
  }

  static Throwable unwrap(Throwable error) {
    return error instanceof CompletionException ? error.getCause() : error;
  }

  /**
   * Waits for the future, and returns whether it is done in time. This avoids the future's own
   * {@code get}: on a thread of a fork-join pool, that could run other tasks meanwhile, and
   * {@link TaskLocks} would count the caller's locks as theirs.
   */
  static boolean await(CompletableFuture<?> future, long limitMs) throws InterruptedException {
    CountDownLatch done = new CountDownLatch(1);
    always(future, done::countDown);
    return done.await(limitMs, TimeUnit.MILLISECONDS);
  }

  /**
   * Like {@link #await}, but an interrupt does not end the wait. The interrupt flag is restored.
   */
  static boolean awaitUninterruptibly(CompletableFuture<?> future, long limitMs) {
    long deadlineMs = Moment.steadyMs() + limitMs;
    boolean wasInterrupted = false;
    while (!future.isDone() && Moment.steadyMs() < deadlineMs) {
      try {
        await(future, deadlineMs - Moment.steadyMs());
      } catch (InterruptedException interrupt) {
        wasInterrupted = true;
      }
    }
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
    return future.isDone();
  }

  /** Makes a call unless the thread is interrupted, and waits for it. An interrupt cancels it. */
  static <T> T callBlocking(Supplier<CompletableFuture<T>> start, long limitMs)
      throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    CompletableFuture<T> call = start.get();
    try {
      if (!await(call, limitMs)) {
        call.completeExceptionally(
            new UnavailableException("no server could serve the request in time"));
      }
    } catch (InterruptedException interrupt) {
      if (call.cancel(false)) {
        throw interrupt;
      }
      // The call ended before it could be cancelled. Its value may be a guard, which must reach the
      // caller, so the interrupt is left for the caller's next blocking operation.
      Thread.currentThread().interrupt();
    }
    return join(call);
  }

  /**
   * Like the future's {@code join}, but throws an unchecked error without its wrapper. An exception
   * gets this thread's stack trace, because that of the event loop would not show the caller.
   */
  static <T> T join(CompletableFuture<T> future) {
    try {
      return future.join();
    } catch (CompletionException wrapper) {
      if (wrapper.getCause() instanceof RuntimeException error) {
        error.fillInStackTrace();
        throw error;
      }
      if (wrapper.getCause() instanceof Error error) {
        throw error;
      }
      throw wrapper;
    }
  }
}
