package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * Sends the first attempts of concurrent acquires and releases as one independent batch. It never
 * retries or withdraws: both remain with each call. Only the event loop uses it.
 */
final class Combiner {
  /** Calls queue up while this many requests are young. With more, the batches would be smaller. */
  private static final int YOUNG_MAX = 2;

  private static final int RIDERS_MAX = 128;

  /** A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept. */
  private static final int OPERATION_BYTES_MAX = 1_536;

  /** A service that refuses a batch counts each lock in it, so a trial batch is small. */
  private static final int TRIAL_RIDERS = 2;

  /** A gateway may refuse batches with what looks like an outage, so failed trials back off too. */
  private static final long FIRST_TRIAL_PAUSE_MS = 5_000;

  private static final int HELD_LOCKS_MAX = 1_024;

  /** The status of an operation that the service has not begun, because it would have to wait. */
  private static final int CONTINUE_ALONE = 307;

  /**
   * The times that govern combining.
   *
   * @param lingerMs how long an unanswered request is young, and so holds back later calls
   * @param heldMs how long calls for a lock go alone after it was found held
   * @param pauseMs how long all calls go alone after a node or a gateway has refused a batch
   */
  record Times(long lingerMs, long heldMs, long pauseMs) {}

  static final Times DEFAULT_TIMES = new Times(3, 1_000, 600_000);

  /**
   * The first attempt of an acquire or a release.
   *
   * @param call the outcome of the whole call, which a successful operation completes
   * @param resumed completes if the call must make this attempt alone, and fails if it has failed
   */
  record Rider<T>(
      Service.Source<T> source,
      Request<T> request,
      String lock,
      long patienceMs,
      CompletableFuture<Service.Answer<T>> call,
      CompletableFuture<Void> resumed) {
    void goAlone() {
      resumed.complete(null);
    }

    private boolean isRelease() {
      return request instanceof Request.Release;
    }

    private Map<String, Object> operation() {
      Map<String, Object> fields = new HashMap<>(request.body());
      fields.put("op", isRelease() ? "release" : "acquire");
      fields.put("timeout_ms", Attempt.timeoutMs(request, patienceMs));
      return fields;
    }

    private void onResult(Json result, Moment sent) {
      int status = (int) result.number("status");
      try {
        if (status == CONTINUE_ALONE) {
          source.onNotForwarded();
          goAlone();
        } else if (status == 200) {
          T value = request.read(result.get(isRelease() ? "released" : "grant"));
          call.complete(new Service.Answer<>(value, sent));
        } else {
          Problem problem = Problem.read(result.get("problem"));
          resumed.completeExceptionally(Attempt.errorOf(status, problem));
        }
      } catch (Json.Malformed | AttemptFailure unreadable) {
        // The operation may have taken effect, so it still counts as sent.
        goAlone();
      }
    }

    private void onBatchFailure(Throwable error) {
      boolean wasStale = error instanceof CancellationException;
      // A node that refuses batches, as when it drains, may still serve a release.
      if (isRelease() || wasStale) {
        goAlone();
      } else if (error instanceof LeaseholdException refusal) {
        // Each caller needs an exception of its own, because it gets that caller's stack.
        int otherStatus = refusal instanceof NotAcquiredException ? 429 : 500;
        int status = refusal instanceof DeniedException ? 401 : otherStatus;
        resumed.completeExceptionally(refusal.problem().toException(status));
      } else {
        resumed.completeExceptionally(error);
      }
    }
  }

  private final EventLoop loop;
  private final Transport transport;
  private final Times times;
  private final Set<Rider<?>> queue = new LinkedHashSet<>();

  /** Each completes when its request has been answered, or is older than the linger. */
  private final Set<CompletableFuture<Void>> young = new LinkedHashSet<>();

  private final Map<String, Long> heldUntilMs = new HashMap<>();

  /** All calls under way, the oldest first. Those that go alone are here too. */
  private final Map<String, Set<Rider<?>>> byLock = new HashMap<>();

  /** It also keeps further batches back while a trial batch is open. */
  private long pausedUntilMs = Long.MIN_VALUE;

  /** Whether a batch has succeeded since the start, or since the last refused one. */
  private boolean isProven;

  private long trialPauseMs;

  Combiner(EventLoop loop, Transport transport, Times times) {
    this.loop = loop;
    this.transport = transport;
    this.times = times;
  }

  /** Queues a call, or lets it go alone. */
  void enter(Rider<?> rider) {
    Set<Rider<?>> calls = byLock.computeIfAbsent(rider.lock, absent -> new LinkedHashSet<>());
    calls.add(rider);
    rider.call.whenComplete((answer, error) -> leave(rider, error));
    Rider<?> first = calls.iterator().next();
    if (first != rider) {
      follow(first, rider);
    } else if (mayJoinBatch(rider)) {
      queue.add(rider);
      // The calls that have already reached the loop join the queue before this task runs.
      loop.execute(this::flush);
    } else {
      rider.goAlone();
    }
  }

  private boolean mayJoinBatch(Rider<?> rider) {
    // A batch would send a waiter back, and the release of a wanted lock is a hand-over.
    boolean wasHeld = Moment.steadyMs() < heldUntilMs.getOrDefault(rider.lock, Long.MIN_VALUE);
    boolean isPlain = rider.source.mayShare() && rider.source.caller().headers().isEmpty();
    int bytes = Json.write(rider.operation()).getBytes(UTF_8).length;
    return isPlain && !wasHeld && bytes <= OPERATION_BYTES_MAX;
  }

  /** Lets a further call for a lock go alone, without overtaking the first. */
  private void follow(Rider<?> first, Rider<?> rider) {
    if (queue.remove(first)) {
      first.goAlone();
    }
    // The queue has cost the release its head start, so a try could find the lock still held.
    if (first.isRelease() && !rider.isRelease() && mayJoinBatch(first)) {
      loop.doneOrLate(first.call, times.lingerMs()).thenRun(rider::goAlone);
    } else {
      rider.goAlone();
    }
  }

  private void leave(Rider<?> rider, Throwable error) {
    queue.remove(rider);
    byLock.get(rider.lock).remove(rider);
    byLock.remove(rider.lock, Set.of());
    if (error instanceof NotAcquiredException refusal && refusal.problem().meansNotFree()) {
      markHeld(rider.lock);
    }
  }

  private void markHeld(String lock) {
    // A forgotten mark costs only a round trip.
    if (heldUntilMs.size() >= HELD_LOCKS_MAX) {
      heldUntilMs.clear();
    }
    heldUntilMs.put(lock, Moment.steadyMs() + times.heldMs());
  }

  /** Sends what there is room for. During a pause all calls go, because waiting gains nothing. */
  private void flush() {
    young.removeIf(CompletableFuture::isDone);
    while (!queue.isEmpty() && (young.size() < YOUNG_MAX || isPaused())) {
      int batchSize = isProven ? RIDERS_MAX : TRIAL_RIDERS;
      List<Rider<?>> riders = queue.stream().limit(isPaused() ? 1 : batchSize).toList();
      riders.forEach(queue::remove);
      var answeredOrOld = loop.doneOrLate(dispatch(riders), times.lingerMs());
      young.add(answeredOrOld);
      Futures.always(answeredOrOld, () -> loop.execute(this::flush));
    }
  }

  private boolean isPaused() {
    return Moment.steadyMs() < pausedUntilMs;
  }

  /** Makes one request of the calls, and returns its end. */
  private CompletableFuture<?> dispatch(List<Rider<?>> riders) {
    if (riders.size() == 1) {
      riders.get(0).goAlone();
      return riders.get(0).call;
    }
    // From here on each call counts as sent. One whose caller has just given up is left out.
    var wanted = riders.stream().filter(rider -> rider.source.beginSending());
    // Releases come first, because others may be waiting for their locks.
    var sorted = wanted.sorted(Comparator.comparing(rider -> !rider.isRelease())).toList();
    return sorted.isEmpty() ? CompletableFuture.completedFuture(null) : sendBatch(sorted);
  }

  /** The batch belongs to no caller, so none can end it for the others. */
  private CompletableFuture<?> sendBatch(List<Rider<?>> riders) {
    boolean isTrial = !isProven;
    if (isTrial) {
      pausedUntilMs = Moment.steadyMs() + times.pauseMs();
    }
    long patienceMs = riders.stream().mapToLong(Rider::patienceMs).max().orElseThrow();
    var request = new Request.Independent(riders.stream().map(Rider::operation).toList());
    var attempt = transport.newAttempt(request, patienceMs);
    var batch = attempt.start();
    for (Rider<?> rider : riders) {
      rider.source.onJoinedBatch(batch);
      // A stuck batch must leave a release the time for a second attempt. A repeat does no harm.
      if (rider.isRelease() && rider.patienceMs < patienceMs) {
        loop.unlessDone(batch, rider.patienceMs, rider::goAlone);
      }
    }
    return batch.whenComplete(
        (answer, error) -> {
          if (attempt.hasReachedNoNode(error)) {
            riders.forEach(rider -> rider.source.onNotForwarded());
          }
          onBatchEnded(riders, isTrial, answer, error);
        });
  }

  private void onBatchEnded(
      List<Rider<?>> riders, boolean isTrial, Service.Answer<List<Json>> answer, Throwable error) {
    if (isTrial) {
      isProven = error == null;
      long doubledMs = Math.max(2 * trialPauseMs, FIRST_TRIAL_PAUSE_MS);
      trialPauseMs = isProven ? 0 : Math.min(doubledMs, times.pauseMs());
      pausedUntilMs = Moment.steadyMs() + trialPauseMs;
    }
    if (error != null) {
      riders.forEach(rider -> rider.onBatchFailure(error));
    } else if (answer.value().isEmpty()) {
      loop.log().debug("calls go alone for now: a node or a gateway does not combine them");
      isProven = false;
      pausedUntilMs = Moment.steadyMs() + times.pauseMs();
      riders.forEach(Rider::goAlone);
    } else {
      for (int index = 0; index < riders.size(); index++) {
        if (answer.value().get(index).is("held")) {
          markHeld(riders.get(index).lock);
        }
        riders.get(index).onResult(answer.value().get(index), answer.sent());
      }
    }
  }
}
