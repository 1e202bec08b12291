package leasehold;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * What CompletableFuture lacks. Nothing here uses the common pool, which the application may fill.
 */
final class Futures {
  private Futures() {}

  /**
   * Handles the outcome of a step unless the whole is done. What a handler throws fails the whole.
   */
  static <T> void step(
      CompletableFuture<?> whole,
      CompletableFuture<T> step,
      Consumer<T> onValue,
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

  /** The same for a step whose failure fails the whole. */
  static <T> void step(CompletableFuture<?> whole, CompletableFuture<T> step, Consumer<T> onValue) {
    step(whole, step, onValue, whole::completeExceptionally);
  }

  /** Runs the action unless the whole is done. What it throws fails the whole. */
  static void within(CompletableFuture<?> whole, Runnable action) {
    try {
      if (!whole.isDone()) {
        action.run();
      }
    } catch (RuntimeException | Error error) {
      whole.completeExceptionally(error);
    }
  }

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

  /** A task that completes the outcome with what the work returns or throws. */
  static <T> Runnable reporting(Callable<T> work, CompletableFuture<T> outcome) {
    return () -> {
      try {
        outcome.complete(work.call());
      } catch (Throwable error) {
        outcome.completeExceptionally(error);
      }
    };
  }

  /** Starts a daemon thread that is {@link #reporting} on the work. */
  static <T> Thread onNewThread(String name, Callable<T> work, CompletableFuture<T> outcome) {
    Thread thread = Workers.daemons(name).newThread(reporting(work, outcome));
    thread.start();
    return thread;
  }

  static Throwable unwrap(Throwable error) {
    return error instanceof CompletionException ? error.getCause() : error;
  }

  /**
   * Returns whether the future is done in time. On a thread of a fork-join pool, the future's own
   * {@code get} could run other tasks meanwhile, which would then seem to hold the caller's locks.
   */
  static boolean await(CompletableFuture<?> future, long limitMs) throws InterruptedException {
    CountDownLatch done = new CountDownLatch(1);
    always(future, done::countDown);
    return done.await(limitMs, TimeUnit.MILLISECONDS);
  }

  /** Returns whether the future is done in time. An interrupt is kept for afterwards. */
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
      // The outcome came first, so the interrupt is for the work.
      Thread.currentThread().interrupt();
    }
    return join(call);
  }

  /** Like join, but throws the error itself, with the stack of the caller. */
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
