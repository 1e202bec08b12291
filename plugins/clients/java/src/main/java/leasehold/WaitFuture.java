package leasehold;

import java.util.Queue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/**
 * The future of a wait for a lock, or a stage derived from it.
 *
 * <p>A plain stage that is cancelled or times out skips its function, and does not tell its source.
 * The lock would then be renewed for ever, with nobody to close its guard. So here a stage that
 * ends during the wait cancels the wait, and after the grant no function of a guard is skipped.
 */
final class WaitFuture<T> extends CompletableFuture<T> {
  private final WaitFuture<?> wait;

  /** All stages that were derived during the wait. They share this queue with the wait. */
  private final Queue<CompletableFuture<?>> stages;

  WaitFuture() {
    wait = this;
    stages = new ConcurrentLinkedQueue<>();
  }

  private WaitFuture(WaitFuture<?> wait) {
    this.wait = wait;
    stages = wait.stages;
  }

  @Override
  public <U> CompletableFuture<U> newIncompleteFuture() {
    var stage = new WaitFuture<U>(wait);
    if (!wait.isDone()) {
      stages.add(stage);
      // allOf returns a plain future. Watching the stage directly would call this method again.
      Futures.always(allOf(stage), this::endWait);
    }
    return stage;
  }

  /** The application's handlers of a time-out run before ours, and a grant can come meanwhile. */
  @Override
  public boolean complete(T value) {
    if (this == wait && stages.stream().anyMatch(CompletableFuture::isDone)) {
      endWait();
    }
    return super.complete(value);
  }

  private void endWait() {
    if (!wait.isDone()) {
      wait.cancel(false);
    }
  }

  /**
   * Attaches a function, and returns a copy of its stage, so that a cancellation does not skip it.
   * The function must take its argument through the given check, which skips it after all if the
   * copy has ended and the argument is no guard.
   *
   * <p>Closing the guard instead would be unsafe, because other code may be working under it.
   */
  private <U> CompletableFuture<U> attach(Function<UnaryOperator<T>, CompletableFuture<U>> derive) {
    var copy = new AtomicReference<CompletableFuture<U>>();
    UnaryOperator<T> check =
        value -> {
          boolean isGuard = value instanceof Guard || value instanceof MultiGuard;
          if (!isGuard && copy.get() != null && copy.get().isDone()) {
            throw new CancellationException();
          }
          return value;
        };
    copy.set(derive.apply(check).copy());
    return copy.get();
  }

  @Override
  public <U> CompletableFuture<U> thenApply(Function<? super T, ? extends U> fn) {
    return attach(check -> super.thenApply(check.andThen(fn)));
  }

  @Override
  public <U> CompletableFuture<U> thenApplyAsync(Function<? super T, ? extends U> fn) {
    return thenApplyAsync(fn, defaultExecutor());
  }

  @Override
  public <U> CompletableFuture<U> thenApplyAsync(
      Function<? super T, ? extends U> fn, Executor executor) {
    return attach(check -> super.thenApplyAsync(check.andThen(fn), executor));
  }

  @Override
  public CompletableFuture<Void> thenAccept(Consumer<? super T> fn) {
    return attach(check -> super.thenAccept(v -> fn.accept(check.apply(v))));
  }

  @Override
  public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> fn) {
    return thenAcceptAsync(fn, defaultExecutor());
  }

  @Override
  public CompletableFuture<Void> thenAcceptAsync(Consumer<? super T> fn, Executor executor) {
    return attach(check -> super.thenAcceptAsync(v -> fn.accept(check.apply(v)), executor));
  }

  @Override
  public <U> CompletableFuture<U> thenCompose(
      Function<? super T, ? extends CompletionStage<U>> fn) {
    return attach(check -> super.thenCompose(check.andThen(fn)));
  }

  @Override
  public <U> CompletableFuture<U> thenComposeAsync(
      Function<? super T, ? extends CompletionStage<U>> fn) {
    return thenComposeAsync(fn, defaultExecutor());
  }

  @Override
  public <U> CompletableFuture<U> thenComposeAsync(
      Function<? super T, ? extends CompletionStage<U>> fn, Executor executor) {
    return attach(check -> super.thenComposeAsync(check.andThen(fn), executor));
  }

  @Override
  public <U> CompletableFuture<U> handle(BiFunction<? super T, Throwable, ? extends U> fn) {
    return attach(check -> super.handle((v, e) -> fn.apply(check.apply(v), e)));
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(BiFunction<? super T, Throwable, ? extends U> fn) {
    return handleAsync(fn, defaultExecutor());
  }

  @Override
  public <U> CompletableFuture<U> handleAsync(
      BiFunction<? super T, Throwable, ? extends U> fn, Executor executor) {
    return attach(check -> super.handleAsync((v, e) -> fn.apply(check.apply(v), e), executor));
  }

  @Override
  public CompletableFuture<T> whenComplete(BiConsumer<? super T, ? super Throwable> fn) {
    return attach(check -> super.whenComplete((v, e) -> fn.accept(check.apply(v), e)));
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(BiConsumer<? super T, ? super Throwable> fn) {
    return whenCompleteAsync(fn, defaultExecutor());
  }

  @Override
  public CompletableFuture<T> whenCompleteAsync(
      BiConsumer<? super T, ? super Throwable> fn, Executor executor) {
    return attach(
        check -> super.whenCompleteAsync((v, e) -> fn.accept(check.apply(v), e), executor));
  }
}
