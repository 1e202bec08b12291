package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** One call of {@link Election#lead}: it stands, serves a term, and stands again after a loss. */
final class Campaign<T, E extends Exception> {
  /** The backoff doubles from here. */
  private static final long FIRST_BACKOFF_MS = 100;

  /**
   * Half the default TTL, so a refusal leaves the service without a leader for less than a crash.
   */
  private static final long BACKOFF_MAX_MS = 5_000;

  private final Session session;
  private final Acquisition.Options options;
  private final Election.Task<T, E> task;

  /** A policy that denies after this is a freeze or a quota, and no mistake of the caller. */
  private long startEndsMs;

  Campaign(Session session, Acquisition.Options options, Election.Task<T, E> task) {
    this.session = session;
    this.options = options;
    this.task = Objects.requireNonNull(task, "task");
    startEndsMs = Moment.steadyMs() + session.timeoutMs();
  }

  Optional<T> run() throws E, InterruptedException {
    for (Optional<Guard> won = stand(); won.isPresent(); won = stand()) {
      startEndsMs = Moment.steadyMs();
      CompletableFuture<T> outcome = new CompletableFuture<>();
      boolean ledToTheEnd = serve(won.get(), outcome);
      Throwable error = outcome.handle((value, thrown) -> thrown).join();
      if (error instanceof Error fatal) {
        throw fatal;
      }
      if (ledToTheEnd) {
        rethrow(error);
        return Optional.ofNullable(outcome.join());
      }
      logUnlessStop(error);
    }
    return Optional.empty();
  }

  /** Waits for the lock. Empty once the client is closed. */
  private Optional<Guard> stand() throws InterruptedException {
    long backoffMs = FIRST_BACKOFF_MS;
    long pauseMs = 0;
    while (!session.awaitShutdown(pauseMs)) {
      try {
        return Optional.of(
            Futures.callBlocking(() -> session.acquire(options, Runnable::run), Millis.FOR_EVER));
      } catch (DeniedException | NotAcquiredException | UnavailableException error) {
        if (isLasting(error)) {
          throw error;
        }
        pauseMs = error.problem().shedPauseMs() + backoffMs / 2 + Millis.random(backoffMs / 2);
        backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS);
        String message = "standing for election again for " + name() + ": " + error.getMessage();
        // The warning about the server names only the first failure of an outage.
        boolean isRoutine = error instanceof NotAcquiredException;
        if (!isRoutine && !session.awaitShutdown(0)) {
          session.loop().log().warn(message);
        } else {
          session.loop().log().debug(message);
        }
      }
    }
    return Optional.empty();
  }

  private boolean isLasting(LeaseholdException error) {
    if (error instanceof DeniedException) {
      return !error.code().equals(Problem.POLICY_DENIED) || Moment.steadyMs() < startEndsMs;
    }
    return error instanceof UnavailableException outage
        ? outage.isLasting()
        : error.code().equals(Problem.WOULD_DEADLOCK);
  }

  /** Runs the task to its end, frees the lock, and returns whether it was held until then. */
  private boolean serve(Guard guard, CompletableFuture<T> outcome) throws InterruptedException {
    Blocks.Ending term = () -> guard.close(options.caller());
    try (term) {
      // On the caller's thread, the interrupt for a loss could hide one that cancels the call.
      Thread worker = Futures.onNewThread("leasehold-leader", () -> runTask(guard), outcome);
      guard.onLost(loss -> worker.interrupt());
      try {
        Futures.await(outcome, Millis.FOR_EVER);
      } catch (InterruptedException cancellation) {
        worker.interrupt();
        Futures.awaitUninterruptibly(outcome, Millis.FOR_EVER);
        throw cancellation;
      }
    } catch (LockLostException loss) {
      return false;
    }
    return true;
  }

  private T runTask(Guard guard) throws E, InterruptedException {
    guard.check();
    // The caller waits for the task, so its locks enclose the task too.
    List<Guard> held = Stream.concat(Stream.of(guard), options.holding().stream()).toList();
    Blocks.Ending block = session.blocks().enter(held);
    try (block) {
      return task.run(guard);
    }
  }

  @SuppressWarnings(
      "unchecked") // The cast is erased, and the call declares all that the task does.
  private void rethrow(Throwable error) throws E {
    if (error != null) {
      throw (E) error;
    }
  }

  private void logUnlessStop(Throwable error) {
    boolean isStop = error instanceof InterruptedException || error instanceof LockLostException;
    if (error != null && !isStop) {
      session
          .loop()
          .log()
          .warn("the leader's task for " + name() + " failed after the lock was lost: " + error);
    }
  }

  private String name() {
    return Json.write(options.terms().resource());
  }
}
