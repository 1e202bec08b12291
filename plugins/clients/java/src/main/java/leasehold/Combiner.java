package leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * Sends the first attempts of concurrent acquires and releases together in one HTTP request, a
 * batch, which costs the client and the node less CPU time than a request for each. A call that
 * "goes alone" is sent as a request of its own instead. Only the event loop uses this class.
 * docs/client-design.md has the rules, which all clients share.
 *
 * <p>Each call has a {@link QueuedCall}, its entry in the combiner. A call is queued only if it has
 * company, which means that calls for other locks are under way. The queue is flushed while fewer
 * than {@link #YOUNG_MAX} requests from it are young: still in flight, and not yet
 * {@link #LINGER_MS} old. So calls gather while the node works, and a stuck request delays the
 * queued calls by {@code LINGER_MS} at most.
 *
 * <p>Combining changes only how the first attempt travels. The transport reads each result like the
 * answer to a request of its own, and retries, waits and withdrawals go alone with the same request
 * id. So a batch that is lost or refused can neither grant a lock twice nor leave a grant behind.
 *
 * <p>A gateway may not pass batches. So after a refused batch the combiner pauses: all calls go
 * alone for a while. Until the first batch has succeeded, any failed batch causes a pause too.
 */
final class Combiner {
  /**
   * A call is queued only if this many locks have calls under way, counting its own lock. With
   * fewer, the queue would only add latency.
   */
  private static final int COMPANY_MIN = 2;

  /** With two young requests, the node works on one while the client prepares the other. */
  private static final int YOUNG_MAX = 2;

  /** How long an unanswered request stays young, and so can hold the queued calls back. */
  private static final long LINGER_MS = 3;

  /** A request may always take this many calls, because half of so few would gain nothing. */
  private static final int OPERATIONS_MIN = 4;

  /** The largest batch. A queue of this length is flushed at once, since waiting gains nothing. */
  private static final int OPERATIONS_MAX = 128;

  /** A larger call goes alone. A full batch then stays under 200 KiB, which gateways accept. */
  private static final int OPERATION_BYTES_MAX = 1_536;

  /** The pause after the first failed batch, if none has succeeded. Each further pause doubles. */
  private static final long PAUSE_FIRST_MS = 5_000;

  /**
   * The status of an acquire that would have to wait for its lock, which it cannot do in a batch.
   * The service has done nothing for it, so it is sent again alone.
   */
  private static final int CONTINUE_ALONE = 307;

  /** The constants that tests replace. */
  record Limits(int companyMin, long lingerMs, int connectionsMax) {}

  static final Limits DEFAULT_LIMITS = new Limits(COMPANY_MIN, LINGER_MS, Service.CONNECTIONS_MAX);

  /**
   * A call's entry in the combiner, with the request for the call's first attempt.
   *
   * @param number rises in the order of arrival
   * @param call the outcome of the whole call, which a successful operation completes
   * @param resumed hands the call back to the transport. It completes if the call must go alone,
   *     and fails if the call's attempt in the batch has failed.
   */
  private record QueuedCall<T>(
      long number,
      Service.Source<T> source,
      Request<T> request,
      long timeoutMs,
      CompletableFuture<Service.Answer<T>> call,
      CompletableFuture<Void> resumed) {
    private String lock() {
      return request.resource();
    }

    private void goAlone() {
      resumed.complete(null);
    }

    private boolean isRelease() {
      return request instanceof Request.Release;
    }

    private Map<String, Object> operation() {
      Map<String, Object> fields = new HashMap<>(request.body());
      fields.put("op", isRelease() ? "release" : "acquire");
      fields.put("timeout_ms", Attempt.serviceTimeoutMs(request, timeoutMs));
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
      // A batch is cancelled if its pooled connection was already closed, which is no failure of
      // the server. A release goes alone after any failure, because a node that is full or stopping
      // refuses batches and still serves releases.
      if (isRelease() || wasStale) {
        goAlone();
      } else if (error instanceof LeaseholdException refusal) {
        // Each caller needs an exception of its own, because the exception later gets that caller's
        // stack trace. These statuses make a copy of the same class.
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
  private final Limits limits;

  /** The queued calls. Releases come first, because others may be waiting for their locks. */
  private final Set<QueuedCall<?>> queue =
      new TreeSet<>(
          Comparator.comparing((QueuedCall<?> entry) -> !entry.isRelease())
              .thenComparingLong(QueuedCall::number));

  /** Each future completes when its request is no longer young. */
  private final Set<CompletableFuture<Void>> young = new HashSet<>();

  /** The answer to each batch that is in flight, and the number of its calls. */
  private final Map<CompletableFuture<?>, Integer> openBatches = new HashMap<>();

  /** The calls under way by lock, the oldest first, and for each whether it has been queued. */
  private final Map<String, Map<QueuedCall<?>, Boolean>> busy = new HashMap<>();

  private long entriesMade;
  private long pausedUntilMs = Long.MIN_VALUE;
  private long nextPauseMs = PAUSE_FIRST_MS;
  private boolean hasBatchSucceeded;

  Combiner(EventLoop loop, Transport transport, Limits limits) {
    this.loop = loop;
    this.transport = transport;
    this.limits = limits;
  }

  /**
   * Queues a call, or lets it go alone. {@link QueuedCall} explains {@code call} and {@code
   * resumed}.
   */
  <T> void enter(
      Service.Source<T> source,
      Request<T> request,
      long timeoutMs,
      CompletableFuture<Service.Answer<T>> call,
      CompletableFuture<Void> resumed) {
    var entry = new QueuedCall<T>(entriesMade++, source, request, timeoutMs, call, resumed);
    var calls = busy.computeIfAbsent(entry.lock(), absent -> new LinkedHashMap<>());
    boolean isQueued = calls.isEmpty() && mayJoinBatch(entry);
    calls.put(entry, isQueued);
    Futures.always(call, () -> leave(entry));
    var first = calls.entrySet().iterator().next();
    if (isQueued) {
      queue.add(entry);
      // The flush is a new task, so that calls already waiting on the loop join the queue first.
      loop.execute(this::flush);
    } else if (first.getKey() != entry && first.getValue()) {
      follow(first.getKey(), entry);
    } else {
      entry.goAlone();
    }
  }

  private boolean mayJoinBatch(QueuedCall<?> entry) {
    return busy.size() >= limits.companyMin()
        && !isPaused()
        && entry.source.mayBeBatched()
        && entry.source.caller().headers().isEmpty()
        // For a lock that was just found held, a batch would only tell an acquire to go alone, and
        // the queue would delay a release for which somebody is waiting.
        && !transport.wasFoundHeld(entry.lock())
        && Json.write(entry.operation()).getBytes(UTF_8).length <= OPERATION_BYTES_MAX;
  }

  /**
   * Lets a later call for the same lock go alone, without overtaking the first call. The first call
   * was queued, and may already be in a batch.
   */
  private void follow(QueuedCall<?> first, QueuedCall<?> later) {
    if (queue.remove(first)) {
      first.goAlone();
    }
    // The queue has delayed the release, so an acquire sent right away could arrive first and find
    // the lock still held by this client. The acquire waits for the release, but only briefly.
    if (first.isRelease() && !later.isRelease()) {
      loop.doneOrLate(first.call, limits.lingerMs()).thenRun(later::goAlone);
    } else {
      later.goAlone();
    }
  }

  private void leave(QueuedCall<?> entry) {
    queue.remove(entry);
    busy.get(entry.lock()).remove(entry);
    busy.remove(entry.lock(), Map.of());
  }

  private void flush() {
    young.removeIf(CompletableFuture::isDone);
    openBatches.keySet().removeIf(CompletableFuture::isDone);
    while (!queue.isEmpty() && (young.size() < YOUNG_MAX || queue.size() >= OPERATIONS_MAX)) {
      List<QueuedCall<?>> entries = nextEntries();
      if (entries.isEmpty()) {
        return;
      }
      entries.forEach(queue::remove);
      var answeredOrOld = loop.doneOrLate(send(entries), limits.lingerMs());
      young.add(answeredOrOld);
      Futures.always(answeredOrOld, () -> loop.execute(this::flush));
    }
  }

  /**
   * The calls for the next request: half of those that are queued or in batches, so that client and
   * node do not wait for each other. While the batches in flight are at their limit, only releases
   * leave the queue.
   */
  private List<QueuedCall<?>> nextEntries() {
    boolean hasConnection = openBatches.size() < limits.connectionsMax();
    int calls = openBatches.values().stream().reduce(queue.size(), Integer::sum);
    return queue.stream()
        .takeWhile(entry -> hasConnection || entry.isRelease())
        .limit(Math.clamp(Math.ceilDiv(calls, 2), OPERATIONS_MIN, OPERATIONS_MAX))
        .toList();
  }

  /** Sends the calls as a batch, or a single call alone. The future ends when that request does. */
  private CompletableFuture<?> send(List<QueuedCall<?>> entries) {
    if (entries.size() == 1) {
      entries.get(0).goAlone();
      return entries.get(0).call;
    }
    // Leave out the calls that have gone alone or were cancelled. All others count as sent from
    // here on, so that a failed acquire is withdrawn.
    List<QueuedCall<?>> wanted =
        entries.stream().filter(it -> !it.resumed.isDone() && it.source.beginSending()).toList();
    return wanted.isEmpty() ? CompletableFuture.completedFuture(null) : sendBatch(wanted);
  }

  /** Sends a batch. It belongs to no caller, so one caller's cancellation cannot end it for all. */
  private CompletableFuture<?> sendBatch(List<QueuedCall<?>> entries) {
    long timeoutMs = entries.stream().mapToLong(QueuedCall::timeoutMs).max().orElseThrow();
    var operations = entries.stream().map(QueuedCall::operation).toList();
    // The releases are first in the queue, and so in a batch.
    var request = new Request.Independent(operations, entries.getFirst().isRelease());
    var attempt = transport.newAttempt(request, timeoutMs);
    var batch = attempt.start();
    openBatches.put(batch, entries.size());
    for (QueuedCall<?> entry : entries) {
      entry.source.onJoinedBatch(batch);
      // The batch has the longest timeout of its calls. A release with a shorter timeout goes alone
      // when that is over, or it would have no time for a retry. Releasing twice does no harm.
      if (entry.isRelease() && entry.timeoutMs < timeoutMs) {
        loop.unlessDone(batch, entry.timeoutMs, entry::goAlone);
      }
    }
    return batch.whenComplete(
        (answer, error) -> {
          if (attempt.hasReachedNoNode(error)) {
            entries.forEach(entry -> entry.source.onNotForwarded());
          }
          deliver(entries, answer, error);
          loop.execute(this::flush);
        });
  }

  private void deliver(
      List<QueuedCall<?>> entries, Service.Answer<List<Json>> answer, Throwable error) {
    if (error != null) {
      // A gateway may fail every batch in a way that looks like an outage. So until one batch has
      // succeeded, any failure pauses the combiner.
      if (!hasBatchSucceeded && !isPaused()) {
        pause(nextPauseMs);
        nextPauseMs = Math.min(2 * nextPauseMs, Service.PAUSE_MAX_MS);
      }
      entries.forEach(entry -> entry.onBatchFailure(error));
    } else if (answer.value().isEmpty()) {
      // An answer without results means that the batch was refused.
      loop.log().debug("calls go alone for now: a node or a gateway does not combine them");
      entries.forEach(QueuedCall::goAlone);
      pause(Service.PAUSE_MAX_MS);
    } else {
      hasBatchSucceeded = true;
      for (int index = 0; index < entries.size(); index++) {
        if (answer.value().get(index).is("held")) {
          transport.markHeld(entries.get(index).lock());
        }
        entries.get(index).onResult(answer.value().get(index), answer.sent());
      }
    }
  }

  private void pause(long pauseMs) {
    pausedUntilMs = Moment.steadyMs() + pauseMs;
    List.copyOf(queue).forEach(QueuedCall::goAlone);
    queue.clear();
  }

  private boolean isPaused() {
    return Moment.steadyMs() < pausedUntilMs;
  }
}
