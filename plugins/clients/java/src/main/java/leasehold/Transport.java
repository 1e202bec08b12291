package leasehold;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.SequencedSet;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Takes each call, such as an acquire or a release, to a server that can answer it. It runs on the
 * event loop. docs/client-design.md has the rules, which all clients share.
 *
 * <p><b>Retries.</b> A call is a series of {@link Attempt}s. The first attempt of an acquire or a
 * release may travel in a batch, in which the {@link Combiner} sends several calls as one request.
 * Every other attempt "goes alone", as an HTTP request of its own. After a failure the call moves
 * on to an untried server at once, and backs off only between rounds over the servers. Repeats are
 * safe, because the service recognises an acquire by its request id, and a release by its token.
 *
 * <p><b>Turns.</b> A burst of acquires must not use up the application's file descriptors. So an
 * acquire that goes alone first takes one of {@link #TURNS_MAX} turns, which are like the permits
 * of a semaphore, and gives the turn back when its attempt ends.
 *
 * <p><b>Waiters.</b> An acquire that waits for a held lock could keep its turn for as long as the
 * lock is held, and so block the acquires of free locks. Therefore a waiter takes none of those
 * turns. An acquire with a wait is a waiter once its lock was found held (the service has just
 * refused an acquire of it), or once it has been sent with its wait. Before that it takes a turn.
 * If more than {@link #WAITING_TURNS_MAX} turns are then taken, it is first sent without its wait.
 * If that attempt is refused, the acquire is sent again at once, as a waiter.
 */
final class Transport implements Service {
  /**
   * The timeout of an attempt in the first round over several servers. It doubles with each round.
   * It starts short so that a frozen server leaves time to try the others.
   */
  private static final long ATTEMPT_FIRST_MS = 1_000;

  /**
   * The timeout until the client's first attempt has ended. It is longer, because the JVM is still
   * loading its classes for HTTP and TLS.
   */
  private static final long ATTEMPT_COLD_MS = 3_000;

  /** The shortest timeout, so that an attempt just before the call's deadline can still succeed. */
  private static final long ATTEMPT_MIN_MS = 50;

  /** The longest backoff after the first round over the servers. It doubles with each round. */
  private static final long FIRST_BACKOFF_MS = 30;

  /** The backoff and the timeout double this often at most, so the backoff stays below 0.5 s. */
  private static final int DOUBLINGS_MAX = 4;

  /**
   * An OutOfMemoryError can drop the callback that reports an attempt's outcome, and the call would
   * then sit idle until its deadline. So the call goes on if no outcome has come this long after
   * the end of the attempt's wait. A normal attempt needs two timeouts at most, because it is sent
   * a second time if its pooled connection was closed.
   */
  private static final long NO_OUTCOME_MS = 3 * ATTEMPT_MAX_MS;

  /** How many acquires that are not waiters may have a request of their own open at once. */
  static final int TURNS_MAX = 64;

  /** An acquire keeps its wait only if at most this many turns are taken, its own included. */
  static final int WAITING_TURNS_MAX = 32;

  /**
   * How many calls of one kind may dial (open a connection) at once. More TLS handshakes, as from a
   * burst of waiters, would delay the handshake of a renewal until it timed out.
   */
  static final int DIALS_MAX = 32;

  /** For this long after a lock was found held, an acquire of that lock is expected to wait. */
  static final long HELD_FOR_MS = 1_000;

  /** Bounds the memory for the locks that were found held. At this size, all are forgotten. */
  private static final int HELD_LOCKS_MAX = 1_024;

  final Servers servers;

  private final Network network;
  private final EventLoop loop;

  /** Null if combining is off. */
  private final Combiner combiner;

  private final Turns turns = new Turns(TURNS_MAX);

  // Calls that take none of `turns` are limited only while they open a connection. Each kind has
  // its own limit and queue, so that a release is not held up by a burst of waiters, or of the
  // requests that withdraw abandoned acquires.
  private final Turns waiterDials = new Turns(DIALS_MAX);
  private final Turns releaseDials = new Turns(DIALS_MAX);
  private final Turns otherDials = new Turns(DIALS_MAX);

  /** For each lock that was found held, until when its acquires are expected to wait. */
  private final Map<String, Long> heldUntilMs = new HashMap<>();

  private boolean isCold = true;

  /** A field, so that tests can replace {@link #HELD_FOR_MS}. */
  long heldForMs = HELD_FOR_MS;

  /** If {@code combining} is null, every call goes alone. */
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

  /** Notes that the lock was found held, so that its acquires count as waiters for a while. */
  void markHeld(String lock) {
    // Forgetting is cheap: an acquire of a forgotten lock needs one more round trip at most.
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
    private final SequencedSet<Retries<?>> queued = new LinkedHashSet<>();
    private final Set<Retries<?>> taken = new HashSet<>();

    Turns(int takenMax) {
      this.takenMax = takenMax;
    }

    /** Starts the call's attempt as soon as the call has a turn. */
    void take(Retries<?> call) {
      queued.add(call);
      admitNext();
    }

    /** Passes the call's turn on, if the call has one. */
    void giveBack(Retries<?> call) {
      if (taken.remove(call) && !queued.isEmpty()) {
        loop.execute(this::admitNext);
      }
    }

    /** Takes the call out of the queue, or gives its turn back. */
    void leave(Retries<?> call) {
      queued.remove(call);
      giveBack(call);
    }

    private void admitNext() {
      // An OutOfMemoryError may have kept a call that has ended from giving its turn back.
      taken.removeIf(call -> call.result.isDone());
      if (!queued.isEmpty() && taken.size() < takenMax) {
        Retries<?> next = queued.removeFirst();
        taken.add(next);
        Futures.within(next.result, next::attempt);
      }
    }
  }

  /** Makes the attempts of one call, until one is answered or the call's deadline has come. */
  private final class Retries<T> {
    private final Source<T> source;
    private final long deadlineMs;
    private final long timeoutMaxMs;
    private final Request<T> first;
    private final CompletableFuture<Answer<T>> result = new CompletableFuture<>();

    /**
     * The servers whose last failure a retry cannot mend. The call ends once all servers are here.
     */
    private final Set<Servers.Server> failedForGood = new HashSet<>();

    private final Alarm nextStep = new Alarm(loop);

    /** The turns that the call holds or queues for, or did so for its last attempt. */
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
      // Give up a little after the deadline. The last attempt then times out first, so its server
      // is marked as failed, and the next call avoids that server.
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

    /**
     * Lets the combiner make the first attempt. If that attempt succeeds, the combiner completes
     * the call. It completes {@code resumed} if the call must go alone, and fails it after a
     * failure.
     */
    private void offerToCombiner() {
      Servers.Server server = servers.current();
      CompletableFuture<Void> resumed = new CompletableFuture<>();
      // If an OutOfMemoryError drops the batch's outcome, the call goes alone after this time.
      nextStep.set(NO_OUTCOME_MS, () -> resumed.complete(null));
      Futures.step(result, resumed, alone -> goAlone(), error -> onFailure(server, error));
      combiner.enter(source, first, timeoutMs(), result, resumed);
    }

    /** Queues the call for a turn of its kind. {@link #attempt()} runs when it has that turn. */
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
          // The lock was found held while this call queued for its turn. So the call is a waiter
          // after all, and an attempt without the wait would only be refused.
          turns.giveBack(this);
          goAlone();
          return;
        }
        acquire.omitsWait = lastTurns == turns && turns.taken.size() > WAITING_TURNS_MAX;
        // A request with a wait may get a place in the lock's queue. A retry without the wait would
        // give that place up, so from here on the acquire is a waiter.
        acquire.isWaiter = !acquire.omitsWait;
      }
      send();
    }

    private void send() {
      Servers.Server server = servers.current();
      Attempt<T> attempt = new Attempt<>(network, server, source, timeoutMs());
      if (lastTurns != turns) {
        // A turn for dialling is needed only until the attempt has its connection.
        attempt.sending().thenRun(() -> lastTurns.giveBack(this));
      }
      CompletableFuture<Answer<T>> answer = attempt.start();
      cancelAttempt = () -> answer.cancel(false);
      nextStep.set(first.waitMs() + NO_OUTCOME_MS, () -> onNoOutcome(server, answer));
      Futures.always(answer, () -> isCold = false);
      Futures.step(result, answer, result::complete, error -> onFailure(server, error));
    }

    /**
     * Fails an attempt whose outcome never came, so that a waiter does not sit idle for the rest of
     * its wait. If the attempt has in fact ended, the dropped callback was this call's own.
     */
    private void onNoOutcome(Servers.Server server, CompletableFuture<?> answer) {
      var failure =
          new AttemptFailure(
              AttemptFailure.Kind.TRANSIENT, "an attempt had no outcome", Problem.NONE, null);
      if (!answer.completeExceptionally(failure)) {
        Futures.within(result, () -> onFailure(server, failure));
      }
    }

    /**
     * Handles an error that no other server would change. It ends the call, unless the attempt was
     * an acquire that had been sent without its wait.
     */
    private void onRefusal(Throwable error) {
      if (Problem.in(error).meansNotFree()) {
        markHeld(first.resource());
      }
      // A cancelled attempt was not counted as sent. Treating it as a refusal would take an earlier
      // attempt off the count, and a grant for that attempt would never be withdrawn.
      boolean isAnswer =
          error instanceof RuntimeException && !(error instanceof CancellationException);
      if (isAnswer && source instanceof Acquisition acquire && acquire.omitsWait) {
        // The caller asked to wait, so this refusal is not its answer. Send the acquire with the
        // wait.
        acquire.isWaiter = true;
        if (!(error instanceof UnavailableException)) {
          // The refused attempt left nothing. Counting it would cause a needless withdrawal later.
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
