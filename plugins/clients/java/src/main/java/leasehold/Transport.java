package leasehold;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** The real service: calls over HTTP, with failover and backoff. */
final class Transport implements Service {
  /**
   * With several servers patience starts short, so that a frozen one leaves time for the others.
   */
  private static final long FIRST_PATIENCE_MS = 1_000;

  /** During its first attempt the JVM also loads most of its HTTP and TLS. */
  private static final long COLD_PATIENCE_MS = 3_000;

  /** An attempt just before the deadline still gets a chance. */
  private static final long PATIENCE_MIN_MS = 50;

  /** The backoff doubles with each round through the servers, up to about half a second. */
  private static final long FIRST_BACKOFF_MS = 30;

  private static final int DOUBLINGS_MAX = 4;

  /** Beyond its wait no attempt takes this long, even if it is sent twice. */
  private static final long SWALLOWED_MS = 3 * PATIENCE_MAX_MS;

  /** More handshakes at once, as from a burst of waiters, would delay that of a renewal. */
  static final int DIALS_MAX = 32;

  private final Network network;
  private final EventLoop loop;
  private final Servers servers;
  private final Credential credential;

  /** It is null if every call goes alone. */
  private final Combiner combiner;

  // A burst of waiters or of their clean-ups must not hold up a release.
  private final DialQueue waits = new DialQueue();
  private final DialQueue releases = new DialQueue();
  private final DialQueue others = new DialQueue();
  private boolean isCold = true;

  /** If the times for combining are null, every call goes alone. */
  Transport(
      Network network, List<Endpoint> endpoints, Credential credential, Combiner.Times combining) {
    this.network = network;
    this.credential = credential;
    loop = network.loop();
    servers = new Servers(network, endpoints);
    combiner = combining == null ? null : new Combiner(loop, this, combining);
  }

  @Override
  public <T> CompletableFuture<Answer<T>> call(Source<T> source, long deadlineMs, long patienceMs) {
    return new Retries<>(source, deadlineMs, patienceMs).start();
  }

  @Override
  public <T> CompletableFuture<Answer<T>> attempt(Request<T> request, long patienceMs) {
    return withPublicErrors(newAttempt(request, patienceMs).start());
  }

  @Override
  public <T> CompletableFuture<Answer<T>> attempt(
      Request<T> request, long patienceMs, long limitMs, Consumer<Throwable> onLate) {
    Attempt<T> attempt = newAttempt(request, patienceMs);
    attempt.allowOvertime(limitMs, silence -> onLate.accept(silence.toUnavailable(false)));
    return withPublicErrors(attempt.start());
  }

  @Override
  public Moment now() {
    return Moment.now();
  }

  @Override
  public void close() {
    servers.close();
  }

  <T> Attempt<T> newAttempt(Request<T> request, long patienceMs) {
    Source<T> source = new Fixed<>(request, Caller.NOBODY);
    return new Attempt<>(network, servers.current(), credential, source, patienceMs);
  }

  private static <T> CompletableFuture<T> withPublicErrors(CompletableFuture<T> attempt) {
    CompletableFuture<T> result = new CompletableFuture<>();
    Futures.onFailure(result, error -> attempt.cancel(false));
    Futures.step(
        result,
        attempt,
        result::complete,
        error ->
            result.completeExceptionally(
                error instanceof AttemptFailure failure ? failure.toUnavailable(false) : error));
    return result;
  }

  private DialQueue queueFor(Request<?> request) {
    if (request instanceof Request.Release) {
      return releases;
    }
    return request.waitMs() > 0 ? waits : others;
  }

  /** Limits the calls that are getting a connection at the same time. */
  private final class DialQueue {
    private final Set<Retries<?>> queued = new LinkedHashSet<>();
    private final Set<Retries<?>> dialing = new HashSet<>();

    void enter(Retries<?> call) {
      synchronized (this) {
        queued.add(call);
      }
      admitNext();
    }

    synchronized void leave(Retries<?> call) {
      queued.remove(call);
      onConnected(call);
    }

    /** Any thread may call it. */
    synchronized void onConnected(Retries<?> call) {
      if (dialing.remove(call) && !queued.isEmpty()) {
        loop.execute(this::admitNext);
      }
    }

    private void admitNext() {
      takeNext().ifPresent(next -> Futures.within(next.result, next::attempt));
    }

    private synchronized Optional<Retries<?>> takeNext() {
      // A call that has ended on a full heap may not have left.
      dialing.removeIf(call -> call.result.isDone());
      if (queued.isEmpty() || dialing.size() == DIALS_MAX) {
        return Optional.empty();
      }
      Retries<?> next = queued.iterator().next();
      queued.remove(next);
      dialing.add(next);
      return Optional.of(next);
    }
  }

  /** The attempts for one request. */
  private final class Retries<T> {
    private final Source<T> source;
    private final long deadlineMs;
    private final long patienceMaxMs;
    private final long waitMaxMs;
    private final DialQueue dials;
    private final CompletableFuture<Answer<T>> result = new CompletableFuture<>();
    private final Set<Servers.Server> failedForGood = new HashSet<>();
    private final Alarm nextStep = new Alarm(loop);
    private Runnable cancelAttempt = () -> {};
    private AttemptFailure lastFailure;
    private int failures;

    Retries(Source<T> source, long deadlineMs, long patienceMaxMs) {
      this.source = source;
      this.deadlineMs = deadlineMs;
      this.patienceMaxMs = patienceMaxMs;
      Request<T> first = source.next();
      waitMaxMs = first.waitMs();
      dials = queueFor(first);
    }

    CompletableFuture<Answer<T>> start() {
      // An attempt times out before this, so that its server gets the blame.
      loop.unlessDone(result, Math.max(leftMs(), 0) + 2 * PATIENCE_MIN_MS, this::giveUp);
      Futures.always(result, this::end);
      Request<T> first = source.next();
      boolean isForLock = first instanceof Request.Acquire || first instanceof Request.Release;
      if (combiner != null && isForLock) {
        offerToCombiner(first);
      } else {
        dials.enter(this);
      }
      return result;
    }

    private void offerToCombiner(Request<T> first) {
      Servers.Server server = servers.current();
      String lock = (String) first.body().get("resource");
      CompletableFuture<Void> resumed = new CompletableFuture<>();
      // This guards against a full heap, which could swallow the end of the batch.
      nextStep.set(SWALLOWED_MS, () -> resumed.complete(null));
      Futures.step(result, resumed, alone -> dials.enter(this), error -> onFailure(server, error));
      combiner.enter(new Combiner.Rider<>(source, first, lock, patienceMs(), result, resumed));
    }

    private void attempt() {
      Servers.Server server = servers.current();
      Attempt<T> attempt = new Attempt<>(network, server, credential, source, patienceMs());
      attempt.sending().thenRun(() -> dials.onConnected(this));
      CompletableFuture<Answer<T>> answer = attempt.start();
      cancelAttempt = () -> answer.cancel(false);
      nextStep.set(waitMaxMs + SWALLOWED_MS, () -> onSwallowed(server, answer));
      Futures.always(answer, () -> isCold = false);
      Futures.step(result, answer, result::complete, error -> onFailure(server, error));
    }

    /** Without this, a full heap could leave a standby idle for the rest of its wait. */
    private void onSwallowed(Servers.Server server, CompletableFuture<?> answer) {
      var failure =
          new AttemptFailure(
              AttemptFailure.Kind.TRANSIENT, "an attempt had no outcome", Problem.NONE, null);
      if (!answer.completeExceptionally(failure)) {
        Futures.within(result, () -> onFailure(server, failure));
      }
    }

    private void onFailure(Servers.Server server, Throwable error) {
      dials.leave(this);
      if (!(error instanceof AttemptFailure failure)) {
        result.completeExceptionally(error);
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
      nextStep.set(pauseMs, () -> dials.enter(this));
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
      dials.leave(this);
    }

    private long patienceMs() {
      long growingMs = isCold ? COLD_PATIENCE_MS : FIRST_PATIENCE_MS << doublings();
      long wantedMs = servers.count() == 1 ? PATIENCE_MAX_MS : growingMs;
      return Math.max(PATIENCE_MIN_MS, Math.min(Math.min(wantedMs, patienceMaxMs), leftMs()));
    }

    private int doublings() {
      return Math.min(failures / servers.count(), DOUBLINGS_MAX);
    }

    private long leftMs() {
      return deadlineMs - Moment.steadyMs();
    }
  }
}
