package leasehold;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Takes each call to a server that can answer it. docs/client-design.md has the rules.
 *
 * <p>A call is a series of {@link Attempt}s. The first attempt of an acquire or a release may
 * travel in a batch of the {@link Combiner}, and all others go alone. After a failure the call
 * moves on to an untried server at once, and backs off only between rounds over the servers. The
 * repeats are safe, because an acquire has a request id, and a release has a token.
 *
 * <p>An acquire that goes alone needs one of {@link #TURNS_MAX} turns, so a burst cannot use up the
 * application's file descriptors. A waiter needs no turn, because it could keep the turn for as
 * long as its lock is held. An acquire that may yet have to wait keeps its wait only while half of
 * the turns stay free. So waits never block the acquires of free locks.
 */
final class Transport implements Service {
  /** The first time-out with several servers. A frozen server must leave time for the others. */
  private static final long ATTEMPT_FIRST_MS = 1_000;

  /** The time-out until one attempt has ended. Before that, the JVM is loading its HTTP and TLS. */
  private static final long ATTEMPT_COLD_MS = 3_000;

  /** An attempt just before the deadline still gets a chance. */
  private static final long ATTEMPT_MIN_MS = 50;

  /** The backoff doubles with each round through the servers, up to about half a second. */
  private static final long FIRST_BACKOFF_MS = 30;

  private static final int DOUBLINGS_MAX = 4;

  /**
   * An OutOfMemoryError can swallow the callback that reports an attempt's outcome. So an attempt
   * counts as failed if no outcome has come this long after the end of its wait. A normal attempt
   * needs two time-outs at most, because it is sent again if its pooled connection was closed.
   */
  private static final long NO_OUTCOME_MS = 3 * ATTEMPT_MAX_MS;

  static final int TURNS_MAX = 64;
  static final int WAITING_TURNS_MAX = 32;

  /** More TLS handshakes at once, as from a burst of waiters, would delay a renewal's handshake. */
  static final int DIALS_MAX = 32;

  /** For this long after a lock was found held, an acquire of that lock is expected to wait. */
  static final long HELD_FOR_MS = 1_000;

  private static final int HELD_LOCKS_MAX = 1_024;

  final Servers servers;

  private final Network network;
  private final EventLoop loop;

  /** Null if combining is off. */
  private final Combiner combiner;

  private final Turns turns = new Turns(TURNS_MAX);

  // All other calls queue only while too many of their kind are opening a connection. Each kind has
  // its own queue, so that a burst of waiters or of withdrawals does not hold up a release.
  private final Turns waiterDials = new Turns(DIALS_MAX);
  private final Turns releaseDials = new Turns(DIALS_MAX);
  private final Turns otherDials = new Turns(DIALS_MAX);

  private final Map<String, Long> heldUntilMs = new HashMap<>();
  private boolean isCold = true;

  /** Tests change it. */
  long heldForMs = HELD_FOR_MS;

  /** If the limits for combining are null, every call goes alone. */
  Transport(Network network, List<Endpoint> endpoints, Combiner.Limits combining) {
    this.network = network;
    loop = network.loop();
    servers = new Servers(network, endpoints);
    combiner = combining == null ? null : new Combiner(loop, this, combining);
  }

  @Override
  public <T> CompletableFuture<Answer<T>> call(Source<T> source, long deadlineMs, long timeoutMs) {
    return new Retries<>(source, deadlineMs, timeoutMs).start();
  }

  @Override
  public <T> CompletableFuture<Answer<T>> attempt(
      Request<T> request, long timeoutMs, long limitMs, Consumer<Throwable> onOverdue) {
    Attempt<T> attempt = newAttempt(request, timeoutMs);
    attempt.allowOvertime(limitMs, silence -> onOverdue.accept(silence.toUnavailable(false)));
    CompletableFuture<Answer<T>> answer = attempt.start();
    CompletableFuture<Answer<T>> result = new CompletableFuture<>();
    Futures.always(result, () -> answer.cancel(false));
    Futures.step(
        result,
        answer,
        result::complete,
        error ->
            result.completeExceptionally(
                error instanceof AttemptFailure failure ? failure.toUnavailable(false) : error));
    return result;
  }

  @Override
  public Moment now() {
    return Moment.now();
  }

  @Override
  public void close() {
    servers.close();
  }

  <T> Attempt<T> newAttempt(Request<T> request, long timeoutMs) {
    Source<T> source = new Fixed<>(request, Caller.NOBODY);
    return new Attempt<>(network, servers.current(), source, timeoutMs);
  }

  void markHeld(String lock) {
    // A forgotten mark costs only a round trip.
    if (heldUntilMs.size() >= HELD_LOCKS_MAX) {
      heldUntilMs.clear();
    }
    heldUntilMs.put(lock, Moment.steadyMs() + heldForMs);
  }

  boolean wasFoundHeld(String lock) {
    return Moment.steadyMs() < heldUntilMs.getOrDefault(lock, Long.MIN_VALUE);
  }

  /** Lets a limited number of calls make an attempt, in the order of their arrival. */
  private final class Turns {
    private final int takenMax;
    private final Set<Retries<?>> queued = new LinkedHashSet<>();
    private final Set<Retries<?>> taken = new HashSet<>();

    Turns(int takenMax) {
      this.takenMax = takenMax;
    }

    /** Starts the call's attempt as soon as the call has a turn. */
    void take(Retries<?> call) {
      synchronized (this) {
        queued.add(call);
      }
      admitNext();
    }

    /** Any thread may call this method, also for a call that has no turn. */
    synchronized void giveBack(Retries<?> call) {
      if (taken.remove(call) && !queued.isEmpty()) {
        loop.execute(this::admitNext);
      }
    }

    synchronized void leave(Retries<?> call) {
      queued.remove(call);
      giveBack(call);
    }

    synchronized int countTaken() {
      return taken.size();
    }

    private void admitNext() {
      pickNext().ifPresent(next -> Futures.within(next.result, next::attempt));
    }

    private synchronized Optional<Retries<?>> pickNext() {
      // An OutOfMemoryError may have kept a call that has ended from giving its turn back.
      taken.removeIf(call -> call.result.isDone());
      if (queued.isEmpty() || taken.size() == takenMax) {
        return Optional.empty();
      }
      Retries<?> next = queued.iterator().next();
      queued.remove(next);
      taken.add(next);
      return Optional.of(next);
    }
  }

  /** The attempts of one call. */
  private final class Retries<T> {
    private final Source<T> source;
    private final long deadlineMs;
    private final long timeoutMaxMs;
    private final Request<T> first;
    private final CompletableFuture<Answer<T>> result = new CompletableFuture<>();
    private final Set<Servers.Server> failedForGood = new HashSet<>();
    private final Alarm nextStep = new Alarm(loop);

    /** The turns that the call has asked for last. */
    private Turns lastTurns = otherDials;

    private Runnable cancelAttempt = () -> {};
    private AttemptFailure lastFailure;
    private int failures;

    Retries(Source<T> source, long deadlineMs, long timeoutMaxMs) {
      this.source = source;
      this.deadlineMs = deadlineMs;
      this.timeoutMaxMs = timeoutMaxMs;
      first = source.next();
    }

    CompletableFuture<Answer<T>> start() {
      // The margin lets the last attempt time out first, so that its server counts as failed.
      loop.unlessDone(result, Math.max(leftMs(), 0) + 2 * ATTEMPT_MIN_MS, this::giveUp);
      Futures.always(result, this::end);
      boolean isForLock = first instanceof Request.Acquire || first instanceof Request.Release;
      if (combiner != null && isForLock) {
        offerToCombiner();
      } else {
        goAlone();
      }
      return result;
    }

    private void offerToCombiner() {
      Servers.Server server = servers.current();
      CompletableFuture<Void> resumed = new CompletableFuture<>();
      // An OutOfMemoryError could swallow the end of the batch.
      nextStep.set(NO_OUTCOME_MS, () -> resumed.complete(null));
      Futures.step(result, resumed, alone -> goAlone(), error -> onFailure(server, error));
      combiner.enter(source, first, timeoutMs(), result, resumed);
    }

    private void goAlone() {
      if (source instanceof Acquisition acquire) {
        lastTurns = isWaiter(acquire) ? waiterDials : turns;
      } else {
        lastTurns = first instanceof Request.Release ? releaseDials : otherDials;
      }
      lastTurns.take(this);
    }

    private boolean isWaiter(Acquisition acquire) {
      return first.waitMs() > 0 && (acquire.isWaiter || wasFoundHeld(first.resource()));
    }

    /** Runs when the call has got its turn. */
    private void attempt() {
      if (first.waitMs() > 0 && source instanceof Acquisition acquire) {
        if (lastTurns == turns && isWaiter(acquire)) {
          // The lock was found held meanwhile, so an attempt without the wait would be refused.
          turns.giveBack(this);
          goAlone();
          return;
        }
        acquire.omitsWait = lastTurns == turns && turns.countTaken() > WAITING_TURNS_MAX;
        // A request with a wait may get a place in the queue, which no retry must give up.
        acquire.isWaiter = !acquire.omitsWait;
      }
      send();
    }

    private void send() {
      Servers.Server server = servers.current();
      Attempt<T> attempt = new Attempt<>(network, server, source, timeoutMs());
      if (lastTurns != turns) {
        attempt.sending().thenRun(() -> lastTurns.giveBack(this));
      }
      CompletableFuture<Answer<T>> answer = attempt.start();
      cancelAttempt = () -> answer.cancel(false);
      nextStep.set(first.waitMs() + NO_OUTCOME_MS, () -> onNoOutcome(server, answer));
      Futures.always(answer, () -> isCold = false);
      Futures.step(result, answer, result::complete, error -> onFailure(server, error));
    }

    /** Without this, an OutOfMemoryError could leave a waiter idle for the rest of its wait. */
    private void onNoOutcome(Servers.Server server, CompletableFuture<?> answer) {
      var failure =
          new AttemptFailure(
              AttemptFailure.Kind.TRANSIENT, "an attempt had no outcome", Problem.NONE, null);
      if (!answer.completeExceptionally(failure)) {
        Futures.within(result, () -> onFailure(server, failure));
      }
    }

    private void onRefusal(Throwable error) {
      if (Problem.in(error).meansNotFree()) {
        markHeld(first.resource());
      }
      // A cancelled attempt was never counted as sent, and an earlier one may have been granted.
      boolean isAnswer =
          error instanceof RuntimeException && !(error instanceof CancellationException);
      if (isAnswer && source instanceof Acquisition acquire && acquire.omitsWait) {
        // The caller gets the answer to its own request, which has the wait.
        acquire.isWaiter = true;
        if (!(error instanceof UnavailableException)) {
          // If the refused attempt counted as sent, a failed wait would be withdrawn needlessly.
          acquire.onNotForwarded();
        }
        nextStep.set(0, this::goAlone);
      } else {
        result.completeExceptionally(error);
      }
    }

    private void onFailure(Servers.Server server, Throwable error) {
      lastTurns.leave(this);
      if (!(error instanceof AttemptFailure failure)) {
        onRefusal(error);
        return;
      }
      if (failure.isLasting()) {
        failedForGood.add(server);
      } else {
        failedForGood.remove(server);
        servers.notePlausibleAddress();
      }
      long backoffMs = failure.retryAfterMs() + Millis.random(FIRST_BACKOFF_MS << doublings());
      lastFailure = failure;
      failures++;
      boolean hasUntriedServer = servers.current() != server && failures % servers.count() != 0;
      long pauseMs = hasUntriedServer ? 0 : backoffMs;
      if (haveAllFailedForGood() || pauseMs >= leftMs()) {
        giveUp();
        return;
      }
      loop.log().debug("retrying in " + pauseMs + " ms: " + failure.getMessage());
      nextStep.set(pauseMs, this::goAlone);
    }

    private boolean haveAllFailedForGood() {
      return failedForGood.size() == servers.count();
    }

    private void giveUp() {
      result.completeExceptionally(
          lastFailure == null
              ? new UnavailableException("no server could serve the request in time")
              : lastFailure.toUnavailable(!servers.isAddressPlausible()));
    }

    private void end() {
      nextStep.clear();
      cancelAttempt.run();
      lastTurns.leave(this);
    }

    private long timeoutMs() {
      long growingMs = isCold ? ATTEMPT_COLD_MS : ATTEMPT_FIRST_MS << doublings();
      long wantedMs = servers.count() == 1 ? ATTEMPT_MAX_MS : growingMs;
      return Math.max(ATTEMPT_MIN_MS, Math.min(Math.min(wantedMs, timeoutMaxMs), leftMs()));
    }

    private int doublings() {
      return Math.min(failures / servers.count(), DOUBLINGS_MAX);
    }

    private long leftMs() {
      return deadlineMs - Moment.steadyMs();
    }
  }
}
