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
 * Sends the first attempts of concurrent acquires and releases as one independent batch.
 * docs/client-design.md has the rules. Only the event loop uses this class.
 *
 * <p>A call that has company takes a {@link Seat} in the {@code queue}. The queue is flushed while
 * fewer than {@link #YOUNG_MAX} requests are young, which means unanswered and not yet {@link
 * #LINGER_MS} old. So calls gather while the node works, and a stuck request holds later calls back
 * for the linger at most.
 *
 * <p>Combining changes only how the first attempt travels. The transport reads each result like the
 * answer to a request of its own, and retries, waits and withdrawals go alone with the same request
 * id. So a batch that is lost or refused can neither grant a lock twice nor leave a grant behind.
 */
final class Combiner {
  /** With fewer locks that have calls under way, the queue would only add latency. */
  private static final int COMPANY_MIN = 2;

  /** The node works on one request while the client prepares the other. */
  private static final int YOUNG_MAX = 2;

  private static final long LINGER_MS = 3;
  private static final int OPERATIONS_MAX = 128;

  /** A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept. */
  private static final int OPERATION_BYTES_MAX = 1_536;

  private static final long PAUSE_FIRST_MS = 5_000;

  /** The status of an operation that the service has not begun, because it would have to wait. */
  private static final int CONTINUE_ALONE = 307;

  /** The constants that tests replace. */
  record Limits(int companyMin, long lingerMs, int connectionsMax) {}

  static final Limits DEFAULT_LIMITS = new Limits(COMPANY_MIN, LINGER_MS, Service.CONNECTIONS_MAX);

  /**
   * The first attempt of an acquire or a release.
   *
   * @param number rises in the order of arrival
   * @param call the outcome of the whole call, which a successful operation completes
   * @param resumed completes if the call must make this attempt alone, and fails if it has failed
   */
  private record Seat<T>(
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
      // A node that is full or stopping refuses batches, and still serves releases.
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
  private final Limits limits;

  /** Releases come first, because others may be waiting for their locks. */
  private final Set<Seat<?>> queue =
      new TreeSet<>(
          Comparator.comparing((Seat<?> seat) -> !seat.isRelease())
              .thenComparingLong(Seat::number));

  /** Each future completes when its request is no longer young. */
  private final Set<CompletableFuture<Void>> young = new HashSet<>();

  /** The answer to each open batch. */
  private final Set<CompletableFuture<?>> openBatches = new HashSet<>();

  /** The calls under way by lock, the oldest first, and for each whether it has been queued. */
  private final Map<String, Map<Seat<?>, Boolean>> busy = new HashMap<>();

  private long seatsMade;
  private long pausedUntilMs = Long.MIN_VALUE;
  private long nextPauseMs = PAUSE_FIRST_MS;
  private boolean hasBatchSucceeded;

  Combiner(EventLoop loop, Transport transport, Limits limits) {
    this.loop = loop;
    this.transport = transport;
    this.limits = limits;
  }

  /** Queues a call, or lets it go alone. {@link Seat} explains the two futures. */
  <T> void enter(
      Service.Source<T> source,
      Request<T> request,
      long timeoutMs,
      CompletableFuture<Service.Answer<T>> call,
      CompletableFuture<Void> resumed) {
    Seat<T> seat = new Seat<>(seatsMade++, source, request, timeoutMs, call, resumed);
    var calls = busy.computeIfAbsent(seat.lock(), absent -> new LinkedHashMap<>());
    boolean isQueued = calls.isEmpty() && mayJoinBatch(seat);
    calls.put(seat, isQueued);
    Futures.always(call, () -> leave(seat));
    var first = calls.entrySet().iterator().next();
    if (isQueued) {
      queue.add(seat);
      // The calls that have already reached the loop join the queue before this task runs.
      loop.execute(this::flush);
    } else if (first.getKey() != seat && first.getValue()) {
      follow(first.getKey(), seat);
    } else {
      seat.goAlone();
    }
  }

  private boolean mayJoinBatch(Seat<?> seat) {
    return busy.size() >= limits.companyMin()
        && !isPaused()
        && seat.source.mayBeBatched()
        && seat.source.caller().headers().isEmpty()
        // A batch would send a waiter back, and the release of a wanted lock is a hand-over.
        && !transport.wasFoundHeld(seat.lock())
        && Json.write(seat.operation()).getBytes(UTF_8).length <= OPERATION_BYTES_MAX;
  }

  /** Lets a later call for a lock go alone, without overtaking the first call, which was queued. */
  private void follow(Seat<?> first, Seat<?> later) {
    if (queue.remove(first)) {
      first.goAlone();
    }
    // The queue has cost the release its head start, so the acquire could find the lock still held.
    if (first.isRelease() && !later.isRelease()) {
      loop.doneOrLate(first.call, limits.lingerMs()).thenRun(later::goAlone);
    } else {
      later.goAlone();
    }
  }

  private void leave(Seat<?> seat) {
    queue.remove(seat);
    busy.get(seat.lock()).remove(seat);
    busy.remove(seat.lock(), Map.of());
  }

  private void flush() {
    young.removeIf(CompletableFuture::isDone);
    openBatches.removeIf(CompletableFuture::isDone);
    while (!queue.isEmpty() && (young.size() < YOUNG_MAX || queue.size() >= OPERATIONS_MAX)) {
      List<Seat<?>> seats = nextSeats();
      if (seats.isEmpty()) {
        return;
      }
      seats.forEach(queue::remove);
      var answeredOrOld = loop.doneOrLate(send(seats), limits.lingerMs());
      young.add(answeredOrOld);
      Futures.always(answeredOrOld, () -> loop.execute(this::flush));
    }
  }

  /** Takes the whole queue. Halves would lose time, because each request costs HttpClient much. */
  private List<Seat<?>> nextSeats() {
    boolean hasConnection = openBatches.size() < limits.connectionsMax();
    return queue.stream()
        .takeWhile(seat -> hasConnection || seat.isRelease())
        .limit(OPERATIONS_MAX)
        .toList();
  }

  /** Makes one request of the calls, and returns its end. */
  private CompletableFuture<?> send(List<Seat<?>> seats) {
    if (seats.size() == 1) {
      seats.get(0).goAlone();
      return seats.get(0).call;
    }
    // From here on each call counts as sent, unless it has gone alone or its caller has given up.
    List<Seat<?>> wanted =
        seats.stream().filter(it -> !it.resumed.isDone() && it.source.beginSending()).toList();
    return wanted.isEmpty() ? CompletableFuture.completedFuture(null) : sendBatch(wanted);
  }

  /** The batch belongs to no caller, so no cancellation ends it for the others. */
  private CompletableFuture<?> sendBatch(List<Seat<?>> seats) {
    long timeoutMs = seats.stream().mapToLong(Seat::timeoutMs).max().orElseThrow();
    var request = new Request.Independent(seats.stream().map(Seat::operation).toList());
    var attempt = transport.newAttempt(request, timeoutMs);
    var batch = attempt.start();
    openBatches.add(batch);
    for (Seat<?> seat : seats) {
      seat.source.onJoinedBatch(batch);
      // A stuck batch must leave a release the time for a second attempt. A repeat does no harm.
      if (seat.isRelease() && seat.timeoutMs < timeoutMs) {
        loop.unlessDone(batch, seat.timeoutMs, seat::goAlone);
      }
    }
    return batch.whenComplete(
        (answer, error) -> {
          if (attempt.hasReachedNoNode(error)) {
            seats.forEach(seat -> seat.source.onNotForwarded());
          }
          deliver(seats, answer, error);
          loop.execute(this::flush);
        });
  }

  private void deliver(List<Seat<?>> seats, Service.Answer<List<Json>> answer, Throwable error) {
    if (error != null) {
      // A gateway may fail every batch in a way that looks like an outage.
      if (!hasBatchSucceeded && !isPaused()) {
        pause(nextPauseMs);
        nextPauseMs = Math.min(2 * nextPauseMs, Service.PAUSE_MAX_MS);
      }
      seats.forEach(seat -> seat.onBatchFailure(error));
    } else if (answer.value().isEmpty()) {
      loop.log().debug("calls go alone for now: a node or a gateway does not combine them");
      seats.forEach(Seat::goAlone);
      pause(Service.PAUSE_MAX_MS);
    } else {
      hasBatchSucceeded = true;
      for (int index = 0; index < seats.size(); index++) {
        if (answer.value().get(index).is("held")) {
          transport.markHeld(seats.get(index).lock());
        }
        seats.get(index).onResult(answer.value().get(index), answer.sent());
      }
    }
  }

  private void pause(long pauseMs) {
    pausedUntilMs = Moment.steadyMs() + pauseMs;
    List.copyOf(queue).forEach(Seat::goAlone);
    queue.clear();
  }

  private boolean isPaused() {
    return Moment.steadyMs() < pausedUntilMs;
  }
}
