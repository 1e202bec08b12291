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
 * The future that the application gets for a wait for a lock, and every stage derived from it.
 *
 * <p>With a plain CompletableFuture, a derived stage that is cancelled or times out skips its
 * function, and does not tell its source. The lock would still be granted, and then be renewed for
 * ever, because the function that closes its guard (the handle of the held lock) never runs. This
 * class prevents that in two ways:
 *
 * <ul>
 *   <li>If any stage ends during the wait, the wait is cancelled, so no lock is granted.
 *   <li>After the grant, a function that receives the guard runs even if its stage is cancelled.
 *       Each overridden method does this through {@link #attach}.
 * </ul>
 */
final class WaitFuture<T> extends CompletableFuture<T> {
  /**
   * The future of the wait itself, from which all stages derive. In that future it is {@code this}.
   */
  private final WaitFuture<?> wait;

  /** The stages that were derived during the wait. The wait and all its stages share this queue. */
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
      // allOf returns a plain future. A callback on the stage itself would derive another stage,
      // and so call this method again without end.
      Futures.always(allOf(stage), this::endWait);
    }
    return stage;
  }

  /**
   * Refuses the grant if a stage has already ended. The callback that cancels the wait may not have
   * run yet, because the application's own handlers of a timeout run before it.
   */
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
   * Derives a stage, and returns a copy of it. The application can cancel only the copy, so the
   * stage's function still runs. {@code derive} must pass the function's argument through the check
   * that it is given. If the copy has ended and the argument is not a guard, that check skips the
   * function, as a plain future would.
   *
   * <p>Closing the guard of a cancelled stage instead would be unsafe, because other code may be
   * working under that guard.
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
