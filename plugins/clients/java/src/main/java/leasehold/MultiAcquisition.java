package leasehold;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.stream.Stream;

/**
 * One call for several locks, on the event loop. It takes them in turn, and frees all if it fails.
 */
final class MultiAcquisition extends Call<MultiGuard> {
  private final List<String> resources;
  private final Acquisition.Options options;
  private final long waitEndsMs;
  private final List<Guard> taken = new ArrayList<>();

  /**
   * The call for the latest lock. The loop completes it too, so no guard arrives after a failure.
   * It is null until the call has begun.
   */
  private Acquisition step;

  MultiAcquisition(
      Session session, List<String> resources, Acquisition.Options options, Executor delivery) {
    super(session, new WaitFuture<>(), delivery);
    this.resources = resources;
    this.options = options;
    waitEndsMs = Moment.steadyMs() + options.waitMs();
  }

  @Override
  void begin() {
    askForNext();
  }

  private void askForNext() {
    String resource = resources.get(taken.size());
    long waitLeftMs = Math.max(0, waitEndsMs - Moment.steadyMs());
    List<Guard> held = Stream.concat(taken.stream(), options.holding().stream()).toList();
    step = new Acquisition(session, options.forLock(resource, waitLeftMs, held), Runnable::run);
    Futures.step(outcome, step.result, this::onGuard);
    // The caller may have given up a moment ago, with the abort still on its way to the loop.
    if (result.isDone()) {
      step.result.cancel(false);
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
      session.loop.execute(() -> Futures.within(outcome, this::askForNext));
    }
  }

  @Override
  void discard(MultiGuard guards) {
    finishAfter(guards.closeOn(session.loop, options.caller()));
  }

  /**
   * The caller hears of it after the releases, so that its next try does not meet its own locks.
   */
  @Override
  void fail(Throwable error) {
    if (step == null) {
      super.fail(error);
      return;
    }
    step.result.cancel(false);
    CompletableFuture<Void> closed =
        new MultiGuard(session, taken).closeOn(session.loop, options.caller());
    Futures.always(closed, () -> tellCaller(error));
    finishAfter(closed);
  }

  /** A shutdown learns of a failed release from the keeper, so only the step's clean-up counts. */
  private void finishAfter(CompletableFuture<Void> closed) {
    Futures.always(closed, () -> Futures.step(finished, step.finished, finished::complete));
  }
}
