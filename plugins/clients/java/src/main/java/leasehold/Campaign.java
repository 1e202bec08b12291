package leasehold;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * Runs one call of {@link Election#lead}: this instance of the application competes for a lock, and
 * is the leader while it holds that lock. One period of holding the lock is a term.
 *
 * <p>The campaign waits for the lock ({@link #waitForLock}), and then runs the application's task
 * ({@link #leadOnce}). If the lock is lost, it interrupts the task, waits until the task has ended,
 * and then waits for the lock again. So one instance never runs two copies of the task. The
 * campaign ends if the task ends while the lock is held, if the caller is interrupted, or if the
 * client is closed.
 *
 * <p>Outages and most refusals do not end a campaign, because the application would then be left
 * without standbys. Only an error that points to a wrong request or setting is thrown.
 */
final class Campaign<T, E extends Exception> {
  /** The backoff after the first failed acquire. It doubles with each further failure. */
  private static final long FIRST_BACKOFF_MS = 100;

  /**
   * The longest backoff between acquires. While all instances back off, nobody leads. After a
   * leader's crash nobody leads either, until its lock expires, which takes 10 s with the default
   * TTL. This limit keeps the gap that a backoff causes shorter than the gap after a crash.
   */
  private static final long BACKOFF_MAX_MS = 5_000;

  private final Session session;
  private final Acquisition.Options options;
  private final Election.Task<T, E> task;

  /**
   * Until this time on the monotonic clock, a policy's denial fails the call, because the request
   * is probably wrong. After it, or after the first term, the cause is more likely temporary, such
   * as a quota or a policy that freezes the lock, so the instance keeps trying.
   */
  private long denialFailsUntilMs;

  Campaign(Session session, Acquisition.Options options, Election.Task<T, E> task) {
    this.session = session;
    this.options = options;
    this.task = Objects.requireNonNull(task, "task");
    denialFailsUntilMs = Moment.steadyMs() + session.timeoutMs;
  }

  Optional<T> run() throws E, InterruptedException {
    for (Optional<Guard> won = waitForLock(); won.isPresent(); won = waitForLock()) {
      denialFailsUntilMs = Moment.steadyMs();
      CompletableFuture<T> outcome = new CompletableFuture<>();
      boolean ledToTheEnd = leadOnce(won.get(), outcome);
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

  /** Waits for the lock, and retries after failures. Returns empty once the client is closed. */
  private Optional<Guard> waitForLock() throws InterruptedException {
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
        // The transport warns only once for each outage. Without this warning, the log would not
        // show that the instance still cannot join the lock's queue.
        boolean isRoutine = error instanceof NotAcquiredException;
        if (!isRoutine && !session.awaitShutdown(0)) {
          session.loop.log().warn(message);
        } else {
          session.loop.log().debug(message);
        }
      }
    }
    return Optional.empty();
  }

  /** Whether another acquire would only fail in the same way. */
  private boolean isLasting(LeaseholdException error) {
    if (error instanceof DeniedException) {
      return !error.code().equals(Problem.POLICY_DENIED) || Moment.steadyMs() < denialFailsUntilMs;
    }
    return error instanceof UnavailableException outage
        ? outage.isLasting()
        : error.code().equals(Problem.WOULD_DEADLOCK);
  }

  /**
   * Runs the task until it ends, puts its result or error into {@code outcome}, and releases the
   * lock. Returns whether the lock was held until then.
   */
  private boolean leadOnce(Guard guard, CompletableFuture<T> outcome) throws InterruptedException {
    guard.hold.isTerm = true;
    TaskLocks.Ending term = () -> guard.close(options.caller());
    try (term) {
      // The task gets its own thread. On the caller's thread, we could not tell the interrupt that
      // reports a loss from an interrupt that cancels the call.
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
    // The caller's thread waits for the task. So if the task waited for a lock that the caller
    // holds, it would deadlock, and those locks count as the task's own.
    List<Guard> held = Stream.concat(Stream.of(guard), options.holding().stream()).toList();
    TaskLocks.Ending block = session.taskLocks.enter(held);
    try (block) {
      return task.run(guard);
    }
  }

  /**
   * Throws the task's error unchanged, if there is one. The cast is erased, so it never fails. It
   * is sound because the task can throw only what {@link #run} declares, and unchecked errors.
   */
  @SuppressWarnings("unchecked")
  private void rethrow(Throwable error) throws E {
    if (error != null) {
      throw (E) error;
    }
  }

  /** Logs the error of a task that has lost its lock, unless the error only reports that loss. */
  private void logUnlessStop(Throwable error) {
    boolean isStop = error instanceof InterruptedException || error instanceof LockLostException;
    if (error != null && !isStop) {
      String message = "the leader's task for %s failed after the lock was lost: %s";
      session.loop.log().warn(message.formatted(name(), error));
    }
  }

  private String name() {
    return Json.write(options.resource());
  }
}
