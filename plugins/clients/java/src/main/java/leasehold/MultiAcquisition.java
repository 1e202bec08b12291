package leasehold;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.stream.Stream;

/**
 * One call for several locks, on the event loop. It takes the locks one after another, in the given
 * order, each with an {@link Acquisition} of its own. They share one wait. If an acquire fails, or
 * a lock is lost before the last is granted, the call releases all that it has taken.
 */
final class MultiAcquisition extends Call<MultiGuard> {
  private final List<String> resources;
  private final Acquisition.Options options;
  private final long waitEndsMs;
  private final List<Guard> taken = new ArrayList<>();

  /**
   * The acquire of the latest lock, or null until the call has begun. Its result is delivered on
   * the event loop, where {@link #fail} also runs, so no guard can arrive after a failure.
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
    // The caller may have cancelled a moment ago, and the event loop may not have handled that yet.
    if (result.isDone()) {
      step.result.cancel(false);
    }
    step.start();
  }

  private void onGuard(Guard guard) {
    taken.add(guard);
    // The service grants a lock even if a grant in the request's `holding` has ended. So the client
    // must check that it still has the earlier locks.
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
   * Releases the locks, and only then tells the caller. Otherwise an immediate retry could find the
   * locks still held by this call.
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

  /**
   * Finishes after the releases, with the outcome of the last acquire's clean-up. A failed release
   * need not be reported here, because a shutdown learns of it from the keeper.
   */
  private void finishAfter(CompletableFuture<Void> closed) {
    Futures.always(closed, () -> Futures.step(finished, step.finished, finished::complete));
  }
}
