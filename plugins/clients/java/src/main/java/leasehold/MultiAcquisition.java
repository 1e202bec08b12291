package leasehold;


import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * One call for several locks, on the event loop. It takes them in turn, and frees all if it fails.
 */
final class MultiAcquisition implements Session.Call<MultiGuard> {
  private final Session session;
  private final List<String> resources;
  private final Acquisition.Options options;
  private final Executor delivery;
  private final long waitEndsMs;
  private final List<Guard> taken = new ArrayList<>();
  private final CompletableFuture<MultiGuard> result = new CompletableFuture<>();
  private final CompletableFuture<Boolean> finished = new CompletableFuture<>();

  /** Only the loop completes it. */
  private final CompletableFuture<MultiGuard> outcome = new CompletableFuture<>();

  /**
   * The call for the latest lock. The loop completes it too, so no guard arrives after a failure.
   */
  private Acquisition step;

  /** The caller's future is completed through {@code delivery}. */
  MultiAcquisition(
      Session session, List<String> resources, Acquisition.Options options, Executor delivery) {
    this.session = session;
    this.resources = resources;
    this.options = options;
    this.delivery = delivery;
    waitEndsMs = Moment.steadyMs() + options.waitMs();
  }

  @Override
  public CompletableFuture<MultiGuard> result() {
    return result;
  }

  @Override
  public CompletableFuture<Boolean> finished() {
    return finished;
  }

  @Override
  public void start() {
    Futures.step(finished, outcome, this::deliver, this::fail);
    Futures.always(result, () -> abort(CancellationException::new));
    Futures.within(outcome, this::askForNext);
  }

  @Override
  public void abort(Supplier<RuntimeException> why) {
    if (!outcome.isDone()) {
      session.loop().execute(() -> outcome.completeExceptionally(why.get()));
    }
  }

  private void askForNext() {
    String resource = resources.get(taken.size());
    long waitLeftMs = Math.max(0, waitEndsMs - Moment.steadyMs());
    List<Guard> held = Stream.concat(taken.stream(), options.holding().stream()).toList();
    step = new Acquisition(session, options.forLock(resource, waitLeftMs, held), Runnable::run);
    Futures.step(outcome, step.result(), this::onGuard);
    // The caller may have given up a moment ago, with the abort still on its way to the loop.
    if (result.isDone()) {
      step.result().cancel(false);
    }
    step.start();
  }

  private void onGuard(Guard guard) {
    taken.add(guard);
    // The service lets a grant that has ended pass in `holding`.
    taken.forEach(Guard::check);
    if (taken.size() == resources.size()) {
      outcome.complete(new MultiGuard(session, taken));
    } else {
      guard.onLost(loss -> abort(() -> loss));
      session.loop().execute(() -> Futures.within(outcome, this::askForNext));
    }
  }

  private void deliver(MultiGuard guards) {
    result.whenComplete(
        (delivered, error) -> {
          if (delivered == guards) {
            finished.complete(true);
          } else {
            finishAfter(guards.closeOn(session.loop()));
          }
        });
    tellCaller(() -> result.complete(guards));
  }

  /**
   * The caller hears of it after the releases, so that its next try does not meet its own locks.
   */
  private void fail(Throwable error) {
    step.result().cancel(false);
    CompletableFuture<Void> closed = new MultiGuard(session, taken).closeOn(session.loop());
    Futures.always(closed, () -> tellCaller(() -> result.completeExceptionally(error)));
    finishAfter(closed);
  }

  /** A shutdown learns of a failed release from the keeper, so only the step's clean-up counts. */
  private void finishAfter(CompletableFuture<Void> closed) {
    Futures.always(closed, () -> Futures.step(finished, step.finished(), finished::complete));
  }

  private void tellCaller(Runnable completion) {
    Futures.within(result, () -> delivery.execute(completion));
  }
}
