package leasehold;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Schedules the renewals and releases of a client's locks, and reports their losses. Its timer and
 * its calls run on the event loop. Nothing that may block runs under its monitor.
 */
final class Keeper {
  /** The timer does not run through a suspend, so the other clocks are read this often. */
  private static final long SLEEP_MAX_MS = 1_000;

  /** Bounds the connections that renewals open to a slow service at once. */
  private static final int BATCHES_MAX = 8;

  /** So many attempts of each batch become late within one validity. Beyond, the oldest ends. */
  static final int LATE_BATCHES_MAX = 3 * BATCHES_MAX;

  /** One attempt at the operations that were due together. */
  private static final class Batch {
    final List<Hold> holds;
    final List<Operation> operations;
    final Moment began;
    CompletableFuture<Service.Answer<List<Operation.Outcome>>> answer;

    /** It has counted as failed, so that the next attempt leaves. Its answer still counts. */
    boolean isLate;

    Batch(List<Hold> holds, List<Operation> operations, Moment began) {
      this.holds = holds;
      this.operations = operations;
      this.began = began;
    }

    boolean canHelp() {
      return holds.stream().anyMatch(hold -> hold.renewal.canGainFrom(began));
    }
  }

  private final EventLoop loop;
  private final Service service;
  private final Leftovers leftovers;
  private final Set<Hold> holds = new HashSet<>();
  private boolean isClosing;

  // Only the event loop uses these.
  private final List<Batch> batches = new ArrayList<>();
  private EventLoop.Timer timer;

  Keeper(EventLoop loop, Service service, Leftovers leftovers) {
    this.loop = loop;
    this.leftovers = leftovers;
    this.service = service;
  }

  /** Begins to renew a grant, unless its validity has ended on the way. Only the loop calls it. */
  synchronized Optional<Hold> keep(Service.Answer<Grant> granted, long maxHoldMs) {
    if (isClosing) {
      throw UnavailableException.closed();
    }
    Moment now = service.now();
    Renewal renewal = new Renewal(granted.value(), granted.sent(), now, maxHoldMs);
    if (renewal.remainingMs(now) == 0) {
      return Optional.empty();
    }
    Hold hold = new Hold(granted.value(), renewal);
    holds.add(hold);
    long sleepMs = sleepMs(renewal, now);
    if (timer == null || Moment.steadyMs() + sleepMs < timer.dueMs()) {
      replaceTimer(loop.schedule(sleepMs, this::tick));
    }
    return Optional.of(hold);
  }

  /** A grant that is lost, or only kept for its at-least time, does not count. */
  synchronized boolean holds(String resource) {
    return List.copyOf(holds).stream()
        .anyMatch(hold -> hold.grant.resource().equals(resource) && remainingMs(hold) > 0);
  }

  synchronized long remainingMs(Hold hold) {
    long remainingMs = hold.renewal.remainingMs(service.now());
    if (remainingMs == 0) {
      publish(List.of(hold));
    }
    return remainingMs;
  }

  synchronized Guard.State state(Hold hold) {
    if (remainingMs(hold) == 0) {
      return Guard.State.LOST;
    }
    return hold.renewal.isUncertain() ? Guard.State.UNCERTAIN : Guard.State.HELD;
  }

  synchronized Optional<Renewal.Loss> loss(Hold hold) {
    return hold.renewal.loss();
  }

  synchronized void keepAtLeast(Hold hold, long atLeastMs) {
    hold.renewal.keepAtLeast(atLeastMs);
  }

  /** Releases the grant now or after its at-least time. The future fails if that attempt does. */
  synchronized CompletableFuture<Void> endWork(Hold hold, Caller caller) {
    hold.renewal.endWork(service.now());
    if (holds.add(hold)) {
      hold.freed = new CompletableFuture<>();
    }
    publish(List.of(hold));
    if (hold.renewal.state() != Renewal.State.RELEASING) {
      loop.execute(this::tick);
      return CompletableFuture.completedFuture(null);
    }
    CompletableFuture<Void> released = new CompletableFuture<>();
    Futures.within(released, () -> loop.execute(() -> release(hold, caller, released)));
    return released;
  }

  /** Tells all work to stop. The future says whether every grant was then freed. */
  synchronized CompletableFuture<Boolean> stopAll() {
    isClosing = true;
    var freed = holds.stream().map(hold -> hold.freed).toList();
    changeAll(Renewal::stopWork);
    return Futures.allTrue(freed);
  }

  /** Leaves the remaining grants to their TTL. */
  synchronized void abandonAll() {
    changeAll(Renewal::abandon);
    loop.execute(this::tick);
  }

  /** Loses the grant's guard first, so that the guard is never valid beside a successor. */
  synchronized void beforeReleaseByToken(Request.Release release) {
    if (isClosing) {
      throw UnavailableException.closed();
    }
    onEnded(release, "the grant was released by its token");
  }

  /** Learns of the end of a grant without a renewal. A guard that is being closed ignores it. */
  synchronized void onEnded(Request.Release grant, String why) {
    Moment now = service.now();
    var how = new Operation.Failed(why, Problem.of(Problem.GRANT_ENDED), null);
    List<Hold> ended = holds.stream().filter(hold -> grant.names(hold.grant)).toList();
    ended.forEach(hold -> hold.renewal.onOutcome(how, now, now, 0));
    publish(ended);
  }

  private synchronized void tick() {
    Moment now = service.now();
    changeAll(renewal -> renewal.advance(now));
    pruneBatches();
    while (hasRoomForBatch()
        && holds.stream().anyMatch(hold -> hold.renewal.untilOperationMs(now) <= 0)) {
      sendBatch(now);
    }
    var sleepMs =
        holds.stream()
            .filter(hold -> hold.renewal.isScheduled())
            .mapToLong(hold -> sleepMs(hold.renewal, now))
            .min();
    replaceTimer(sleepMs.isPresent() ? loop.schedule(sleepMs.getAsLong(), this::tick) : null);
  }

  private long sleepMs(Renewal renewal, Moment now) {
    long sleepMs = Math.min(SLEEP_MAX_MS, renewal.untilChangeMs(now));
    // While no batch can leave, the end of one brings the next tick.
    return hasRoomForBatch() ? Math.min(sleepMs, renewal.untilOperationMs(now)) : sleepMs;
  }

  private boolean hasRoomForBatch() {
    return batches.stream().filter(batch -> !batch.isLate).count() < BATCHES_MAX;
  }

  /** Hangs up on the late batches that are useless or too many, and forgets all that have ended. */
  private void pruneBatches() {
    int kept = 0;
    for (int index = batches.size() - 1; index >= 0; index--) {
      Batch batch = batches.get(index);
      if (!batch.isLate || batch.answer.isDone()) {
        continue;
      }
      if (kept < LATE_BATCHES_MAX && batch.canHelp()) {
        kept++;
      } else {
        batch.answer.cancel(false);
      }
    }
    batches.removeIf(batch -> batch.answer.isDone());
  }

  private void replaceTimer(EventLoop.Timer next) {
    if (timer != null) {
      timer.cancel();
    }
    timer = next;
  }

  private void sendBatch(Moment now) {
    List<Hold> due =
        holds.stream()
            .filter(hold -> hold.renewal.canJoinBatch(now))
            .sorted(Comparator.comparingLong(hold -> hold.renewal.validityLeftMs(now)))
            .limit(Request.Batch.SIZE_MAX)
            .toList();
    List<Operation> operations = new ArrayList<>();
    long patienceMs = Service.PATIENCE_MAX_MS;
    long limitMs = 0;
    for (Hold hold : due) {
      operations.add(new Operation(hold.renewal.beginOperation(now), hold.grant));
      // Three attempts fit into the two thirds of the TTL that are left.
      patienceMs = Math.min(patienceMs, hold.grant.ttlMs() / 5);
      // A later answer would confirm a validity that is over.
      limitMs = Math.max(limitMs, hold.grant.ttlMs());
    }
    send(new Batch(due, operations, now), patienceMs, limitMs);
  }

  private void send(Batch batch, long patienceMs, long limitMs) {
    var request = new Request.Batch(batch.operations);
    batch.answer = service.attempt(request, patienceMs, limitMs, silence -> onLate(batch, silence));
    // The attempt reports this sooner by itself, unless the heap has run out.
    loop.unlessDone(
        batch.answer,
        2 * Service.PATIENCE_MAX_MS,
        () -> onLate(batch, new UnavailableException("no answer from the server in time")));
    batches.add(batch);
    batch.answer.whenComplete(
        (answer, error) -> {
          if (error == null) {
            onOutcomes(batch, answer.value(), answer.sent());
          } else {
            onFailure(batch, error);
          }
        });
  }

  private void onLate(Batch batch, Throwable silence) {
    onFailure(batch, silence);
    batch.isLate = true;
  }

  private void onFailure(Batch batch, Throwable error) {
    if (!batch.isLate) {
      loop.log().debug("retrying a renewal: " + error.getMessage());
      Operation.Outcome failed = Operation.Failed.ofBatch(error);
      onOutcomes(batch, Collections.nCopies(batch.holds.size(), failed), batch.began);
    }
  }

  private synchronized void onOutcomes(
      Batch batch, List<Operation.Outcome> outcomes, Moment asked) {
    Moment now = service.now();
    // One jitter for all keeps them together in the retry.
    double jitter = ThreadLocalRandom.current().nextDouble();
    List<String> warnings = new ArrayList<>();
    for (int index = 0; index < outcomes.size(); index++) {
      Hold hold = batch.holds.get(index);
      Operation.Outcome outcome = outcomes.get(index);
      Optional<String> warning =
          batch.operations.get(index).kind() == Operation.Kind.RELEASE
              ? onReleaseOutcome(hold, outcome)
              : onRenewalOutcome(hold, outcome, asked, now, jitter);
      warning.ifPresent(what -> warnings.add(Json.write(hold.grant.resource()) + what));
    }
    warnOnce(warnings);
    publish(batch.holds);
    loop.execute(this::tick);
  }

  /** Returns the end of a warning, if it calls for one. */
  private Optional<String> onRenewalOutcome(
      Hold hold, Operation.Outcome outcome, Moment asked, Moment now, double jitter) {
    boolean wasFailing = hold.renewal.isFailing();
    hold.renewal.onOutcome(outcome, asked, now, jitter);
    if (wasFailing
        || !hold.renewal.isFailing()
        || !hold.renewal.isScheduled()
        || !(outcome instanceof Operation.Failed failed)) {
      return Optional.empty();
    }
    String what =
        hold.renewal.isUncertain()
            ? " is uncertain: a renewal failed, and the lock is lost unless a retry succeeds in time"
            : " was not renewed";
    return Optional.of(what + ": " + failed.message());
  }

  private Optional<String> onReleaseOutcome(Hold hold, Operation.Outcome outcome) {
    if (hold.renewal.state() == Renewal.State.ENDED) {
      // The batch was late, and the release has gone to the leftovers.
      return Optional.empty();
    }
    hold.renewal.onReleased();
    if (outcome instanceof Operation.Failed failed && !failed.problem().endsGrant()) {
      forget(hold, repeatRelease(hold.grant));
      return Optional.of(" is not released yet: " + failed.message());
    }
    return Optional.empty();
  }

  private boolean repeatRelease(Grant grant) {
    var release = new Request.Release(grant);
    return leftovers.add(grant.resource(), () -> service.attempt(release, Leftovers.PATIENCE_MS));
  }

  private void release(Hold hold, Caller caller, CompletableFuture<Void> released) {
    long limitMs = Math.min(hold.grant.ttlMs(), Service.PATIENCE_MAX_MS);
    var release = new Service.Fixed<>(new Request.Release(hold.grant), caller, true);
    // A dead idle connection must leave time for a second attempt.
    var call = service.call(release, Moment.steadyMs() + limitMs, limitMs / 2);
    call.whenComplete(
        (answer, error) -> {
          if (onReleaseEnded(hold, error)) {
            released.complete(null);
          } else {
            released.completeExceptionally(error);
          }
        });
  }

  /** Returns whether the grant is gone. */
  private synchronized boolean onReleaseEnded(Hold hold, Throwable error) {
    if (error == null) {
      hold.renewal.onReleased();
    } else {
      Problem problem = error instanceof LeaseholdException known ? known.problem() : Problem.NONE;
      hold.renewal.onReleaseFailed(problem, service.now());
    }
    boolean isGone = hold.renewal.state() == Renewal.State.ENDED;
    forget(hold, isGone || (Leftovers.needsRepeat(error) && repeatRelease(hold.grant)));
    if (holds.isEmpty()) {
      pruneBatches();
      replaceTimer(null);
    }
    return isGone;
  }

  private void changeAll(Consumer<Renewal> change) {
    holds.forEach(hold -> change.accept(hold.renewal));
    publish(List.copyOf(holds));
  }

  /** Acts on the new states: reports losses, and forgets the grants that need no more care. */
  private void publish(List<Hold> changed) {
    List<String> warnings = new ArrayList<>();
    for (Hold hold : changed) {
      Optional<Renewal.Loss> loss = hold.renewal.loss();
      if (loss.isPresent() && !hold.freed.isDone() && hold.lost.complete(loss.get())) {
        warnings.add(Json.write(hold.grant.resource()) + " is lost: " + loss.get().reason());
      }
      Renewal.State state = hold.renewal.state();
      if (state == Renewal.State.ABANDONED) {
        forget(hold, false);
      } else if (state == Renewal.State.ENDED || (state == Renewal.State.LINGERING && isClosing)) {
        forget(hold, true);
      }
    }
    warnOnce(warnings);
  }

  private void forget(Hold hold, boolean isFreed) {
    holds.remove(hold);
    hold.freed.complete(isFreed);
  }

  /** Writes one line for any number of locks, and not under the monitor. */
  private void warnOnce(List<String> warnings) {
    if (!warnings.isEmpty()) {
      String others = warnings.size() == 1 ? "" : " (and " + (warnings.size() - 1) + " more)";
      loop.execute(() -> loop.log().warn("the lock " + warnings.get(0) + others));
    }
  }
}
