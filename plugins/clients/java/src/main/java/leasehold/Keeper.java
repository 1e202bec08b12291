package leasehold;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.ToLongFunction;
import java.util.stream.Stream;

/**
 * Renews and releases all locks of a client, and reports their losses. Each lock is a {@link Hold},
 * whose {@link Renewal} says what is due and when. The keeper has the timer, and sends the
 * requests. docs/client-design.md has the rules, which all clients share.
 *
 * <p>Whenever a lock changes, {@link #plan} puts it into the heap {@code timers}, at the next
 * moment at which it needs attention. {@link #wake} looks only at the locks whose moment has come,
 * and sends those that are {@code due}. {@link #settle} applies an answer, and touches only the
 * locks of that request. So the work for one lock hardly depends on how many others there are.
 *
 * <p>Renewals that are due together share one request, a batch. A single lock "goes alone", in a
 * request to the route for one lock. Some gateways pass only that route, or only small bodies, and
 * the locks must survive behind them. So each refused batch makes the next batch smaller, down to
 * one lock. A lock whose batches get no answer from Leasehold goes alone too, once half of its TTL
 * is gone.
 *
 * <p>A request that has timed out is overdue. Its locks are retried, but the request stays open,
 * because on a slow network its late answer can still renew them.
 *
 * <p>The timer and the requests run on the event loop. Guards call in from any thread, under the
 * keeper's monitor. Nothing that may block runs under that monitor, so a loss is reported on time.
 */
final class Keeper {
  /**
   * The keeper wakes at least this often while it has locks. Timers stand still while the machine
   * is suspended, so only a new reading of the clocks shows that a lock's validity, the time for
   * which the service has promised it, has run down.
   */
  private static final long SLEEP_MAX_MS = 1_000;

  /**
   * If another clock gets this far ahead of the monotonic clock, the machine was suspended or the
   * time was set. A smaller difference is noise, because Linux's uptime moves in 10 ms steps.
   */
  private static final long JUMP_MIN_MS = 20;

  /** The service accepts this many operations in a batch. */
  static final int BATCH_MAX = 256;

  /** No further request is sent once the open requests could carry this many locks. */
  static final int RENEWALS_OPEN_MAX = 1_024;

  /**
   * A request's timeout, as a share of the shortest TTL in it. A renewal is due when two thirds of
   * the TTL are left, so three attempts fit in before the lock is lost.
   */
  private static final double TIMEOUT_SHARE = 1.0 / 5;

  /** At most this many overdue requests stay open. Each occupies a connection. */
  static final int OVERDUE_MAX = 12;

  /**
   * A lock's entry in the heaps. Its times are on the clock of {@link #heapTimeMs}.
   *
   * @param number tells plans with equal times apart
   * @param wakeAtMs when the lock next needs attention
   * @param joinAtMs from when the lock may be renewed early, in a request that is sent anyway
   * @param validUntilMs when the lock's validity ends
   */
  record Plan(Hold hold, long number, long wakeAtMs, long joinAtMs, long validUntilMs) {}

  /** A request that has been sent, with one renewal for each of {@code holds}. */
  private record Sent(
      List<Hold> holds,
      Request.Upkeep request,
      Moment began,
      CompletableFuture<Service.Answer<List<Operation.Outcome>>> answer) {
    /** Whether an answer to this request could still extend the validity of any of its locks. */
    boolean canHelp() {
      return holds.stream().anyMatch(hold -> hold.renewal.canGainFrom(began));
    }
  }

  private final EventLoop loop;
  private final Service service;
  private final Leftovers leftovers;
  private final Map<String, Set<Hold>> holdsByLock = new HashMap<>();

  // The heaps. Every plan is in `timers`, and also in either `due` (its operation waits for a free
  // request) or `notDue`. A due plan that must not go in a batch is in `dueAlone` as well.
  private final NavigableSet<Plan> timers = heapBy(Plan::wakeAtMs);
  private final NavigableSet<Plan> notDue = heapBy(Plan::joinAtMs);
  private final NavigableSet<Plan> due = heapBy(Plan::validUntilMs);
  private final NavigableSet<Plan> dueAlone = heapBy(Plan::validUntilMs);
  private long plansMade;
  private Moment lastReading;

  /** The sum of all suspends and forward jumps of the wall clock, which the heaps count too. */
  private long jumpedMs;

  private boolean isClosing;

  // Only the event loop uses the fields from here on. Until a request has ended, it is in `open`,
  // in `openAlone` (if it came from `dueAlone`) or in `overdue`.
  private final List<Sent> open = new ArrayList<>();
  private final List<Sent> openAlone = new ArrayList<>();
  private final Deque<Sent> overdue = new ArrayDeque<>();
  private final Alarm timer;
  private int batchSize = BATCH_MAX;
  private long smallBatchesUntilMs;

  Keeper(EventLoop loop, Service service, Leftovers leftovers) {
    this.loop = loop;
    this.leftovers = leftovers;
    this.service = service;
    timer = new Alarm(loop);
    lastReading = service.now();
  }

  /**
   * Begins to renew a grant. Returns empty if the grant's validity ended before its answer arrived.
   * Only the event loop may call this method.
   */
  synchronized Optional<Hold> keep(Service.Answer<Grant> granted, long maxHoldMs, boolean isRun) {
    if (isClosing) {
      throw UnavailableException.closed();
    }
    Moment now = service.now();
    Renewal renewal = new Renewal(granted.value(), granted.sent(), now, maxHoldMs);
    if (renewal.remainingMs(now) == 0) {
      return Optional.empty();
    }
    Hold hold = new Hold(granted.value(), renewal, isRun);
    remember(hold);
    plan(hold, now);
    long sleepMs = Math.min(renewal.untilChangeMs(now), renewal.untilOperationMs(now));
    timer.setIfSooner(Math.min(sleepMs, SLEEP_MAX_MS), this::wake);
    return Optional.of(hold);
  }

  /** Whether work in this client holds the lock. A grant that is lost or closed does not count. */
  synchronized boolean holds(String resource) {
    return holdsOf(resource).stream().anyMatch(hold -> remainingMs(hold) > 0);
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

  /**
   * Notes that the work under the lock has ended, and releases the grant. The future completes when
   * the release has succeeded, or its first call has failed.
   */
  synchronized CompletableFuture<Void> endWork(Hold hold, Caller caller) {
    return stopRenewing(hold)
        ? beginRelease(hold, caller)
        : CompletableFuture.completedFuture(null);
  }

  /**
   * Like {@link #endWork}, but frees the grant by a withdrawal, whose future says whether it has
   * succeeded or is being repeated. The withdrawal is started on the event loop.
   */
  synchronized void withdraw(Hold hold, Supplier<CompletableFuture<Boolean>> withdrawal) {
    if (stopRenewing(hold)) {
      loop.execute(() -> withdrawal.get().thenAccept(isFreed -> onWithdrawn(hold, isFreed)));
    }
  }

  /** Returns whether the service may still have the grant, which the caller must then free. */
  private boolean stopRenewing(Hold hold) {
    hold.renewal.endWork(service.now());
    if (remember(hold)) {
      hold.freed = new CompletableFuture<>();
    }
    publish(List.of(hold));
    if (hold.renewal.phase() != Renewal.Phase.RELEASING) {
      loop.execute(this::wake);
      return false;
    }
    return true;
  }

  /**
   * Begins the shutdown by reporting every lock as lost, which tells its work to stop. The future
   * completes when the keeper is done with all grants, with false if any was left to its TTL.
   */
  synchronized CompletableFuture<Boolean> stopAll() {
    isClosing = true;
    var freed = allHolds().stream().map(hold -> hold.freed).toList();
    change(allHolds(), Renewal::stopWork);
    return Futures.allTrue(freed);
  }

  /** Stops renewing the remaining grants, which then expire after their TTL. */
  synchronized void abandonAll() {
    change(allHolds(), Renewal::abandon);
    loop.execute(this::wake);
  }

  /**
   * Makes the grant's guard lost before {@link Client#release} sends its request. Otherwise the
   * guard could still say that it is valid when the next holder already has the lock.
   */
  synchronized void beforeReleaseByToken(Request.Release release) {
    if (isClosing) {
      throw UnavailableException.closed();
    }
    onEnded(release, "the grant was released by its token");
  }

  /**
   * Marks a grant as ended, without waiting for a renewal to find that out. It has no effect on a
   * grant whose guard is already releasing it.
   */
  synchronized void onEnded(Request.Release grant, String why) {
    Moment now = service.now();
    var how = new Operation.Failed(why, Problem.of(Problem.GRANT_ENDED), null);
    var ended = holdsOf(grant.resource()).stream().filter(hold -> grant.names(hold.grant));
    change(ended.toList(), renewal -> renewal.onOutcome(how, now, now, 0));
  }

  /** Puts the lock into the heaps, in place of its old plan. */
  private void plan(Hold hold, Moment now) {
    Renewal renewal = hold.renewal;
    long nowMs = heapTimeMs(now);
    long untilDueMs = renewal.untilOperationMs(now);
    long untilAloneMs = renewal.untilAloneMs(now);
    // A due lock may have to wait for a free request. It is planned again when it must go alone.
    long recheckMs = untilAloneMs > 0 ? Math.min(untilAloneMs, SLEEP_MAX_MS) : SLEEP_MAX_MS;
    long sleepMs = Math.min(untilDueMs > 0 ? untilDueMs : recheckMs, renewal.untilChangeMs(now));
    long joinAtMs = nowMs + untilDueMs - renewal.earlyMs();
    long validUntilMs = nowMs + renewal.validityLeftMs(now);
    Plan next = new Plan(hold, plansMade++, nowMs + sleepMs, joinAtMs, validUntilMs);
    // Add the new plan first, so that an OutOfMemoryError cannot leave the lock without a timer.
    timers.add(next);
    unplan(hold);
    hold.plan = next;
    (untilDueMs > 0 ? notDue : due).add(next);
    if (untilDueMs <= 0 && untilAloneMs <= 0) {
      dueAlone.add(next);
    }
  }

  private void unplan(Hold hold) {
    if (hold.plan != null) {
      timers.remove(hold.plan);
      notDue.remove(hold.plan);
      due.remove(hold.plan);
      dueAlone.remove(hold.plan);
      hold.plan = null;
    }
  }

  /**
   * The clock of the heaps: the steady clock, plus all suspends and forward jumps of the wall clock
   * so far. Such a jump shortens every validity, so it must also bring every planned time nearer.
   */
  private long heapTimeMs(Moment now) {
    long jumpMs = now.since(lastReading) - (now.steady() - lastReading.steady());
    jumpedMs += jumpMs >= JUMP_MIN_MS ? jumpMs : 0;
    lastReading = now;
    return now.steady() + jumpedMs;
  }

  private synchronized void wake() {
    Moment now = service.now();
    long nowMs = heapTimeMs(now);
    var awake = timers.stream().takeWhile(plan -> plan.wakeAtMs() <= nowMs).map(Plan::hold);
    change(awake.toList(), renewal -> renewal.advance(now));
    pruneRequests();
    if (now.steady() >= smallBatchesUntilMs) {
      batchSize = BATCH_MAX;
    }
    while (!dueAlone.isEmpty() && openAlone.size() < Service.CONNECTIONS_MAX) {
      send(List.of(dueAlone.first().hold()), openAlone);
    }
    // If due locks remain because no request is free, the end of a request wakes the keeper again.
    while (!due.isEmpty() && hasFreeRequest()) {
      send(nextRequest(nowMs), open);
    }
    if (timers.isEmpty()) {
      timer.clear();
    } else {
      timer.set(Math.min(timers.first().wakeAtMs() - nowMs, SLEEP_MAX_MS), this::wake);
    }
  }

  private boolean hasFreeRequest() {
    return open.size() < Service.CONNECTIONS_MAX && open.size() * batchSize < RENEWALS_OPEN_MAX;
  }

  /**
   * Picks the locks for one request: the due locks, of which the first to expire comes first, and
   * then locks that are nearly due. Renewing those early makes locks share their later renewals.
   */
  private List<Hold> nextRequest(long nowMs) {
    Stream<Plan> early = notDue.stream().takeWhile(plan -> plan.joinAtMs() <= nowMs);
    return Stream.concat(due.stream(), early).limit(batchSize).map(Plan::hold).toList();
  }

  /**
   * Forgets the requests that have ended, and cancels overdue ones that are useless or too many.
   */
  private void pruneRequests() {
    overdue.stream().filter(sent -> !sent.canHelp()).forEach(sent -> sent.answer.cancel(false));
    Stream.of(open, openAlone, overdue).forEach(all -> all.removeIf(sent -> sent.answer.isDone()));
    while (overdue.size() > OVERDUE_MAX) {
      overdue.removeFirst().answer.cancel(false);
    }
  }

  private void send(List<Hold> holds, List<Sent> openOfItsKind) {
    Moment now = service.now();
    List<Operation> operations = new ArrayList<>();
    long timeoutMs = Service.ATTEMPT_MAX_MS;
    long limitMs = 0;
    for (Hold hold : holds) {
      hold.renewal.beginOperation(now);
      operations.add(new Operation(hold.grant));
      timeoutMs = Math.min(timeoutMs, Math.round(hold.grant.ttlMs() * TIMEOUT_SHARE));
      // An overdue request is given up after a TTL, when the validity that it could bring is over.
      limitMs = Math.max(limitMs, hold.grant.ttlMs());
    }
    publish(holds);
    var request = new Request.Upkeep(operations);
    // Completes when the request becomes overdue.
    CompletableFuture<Throwable> silence = new CompletableFuture<>();
    var answer = service.attempt(request, timeoutMs, limitMs, silence::complete);
    Sent sent = new Sent(holds, request, now, answer);
    // The attempt reports its timeout sooner, unless an OutOfMemoryError drops that callback. The
    // request would then keep its place among the open requests.
    loop.unlessDone(
        answer,
        2 * Service.ATTEMPT_MAX_MS,
        () -> silence.complete(new UnavailableException("no answer from the server in time")));
    openOfItsKind.add(sent);
    silence.thenAccept(
        error -> {
          openOfItsKind.remove(sent);
          overdue.add(sent);
          fail(sent, error);
        });
    answer.whenComplete(
        (answered, error) -> {
          Problem problem = Problem.in(error);
          if (error == null) {
            settle(sent, answered.value(), answered.sent());
          } else if (request.goesAlone() && problem.isAboutGrant()) {
            // The request named only one lock, so the service's error is about that lock's grant.
            settle(sent, List.of(new Operation.Failed(problem.detail(), problem, null)), now);
          } else if (!silence.isDone()) {
            fail(sent, error);
          }
        });
  }

  private void fail(Sent sent, Throwable error) {
    loop.log().debug("retrying a renewal: " + error.getMessage());
    Operation.Outcome failed = Operation.Failed.ofRequest(error);
    settle(sent, Collections.nCopies(sent.holds.size(), failed), sent.began);
  }

  /** Applies one outcome to each lock of the request, which was sent at {@code asked}. */
  private synchronized void settle(Sent sent, List<Operation.Outcome> outcomes, Moment asked) {
    Moment now = service.now();
    if (outcomes.get(0) instanceof Operation.Refused) {
      // The refusal of an older and larger batch must not raise the size again.
      batchSize = Math.min(batchSize, Math.max(1, outcomes.size() / 4));
      smallBatchesUntilMs = now.steady() + Service.PAUSE_MAX_MS;
      loop.log().debug("a batch of renewals was refused, so a request now has " + batchSize);
    }
    // All locks get the same jitter, so that they share their retry too.
    double jitter = ThreadLocalRandom.current().nextDouble();
    List<String> warnings = new ArrayList<>();
    for (int index = 0; index < outcomes.size(); index++) {
      Hold hold = sent.holds.get(index);
      onRenewalOutcome(hold, outcomes.get(index), asked, now, jitter)
          .ifPresent(what -> warnings.add(Json.write(hold.grant.resource()) + what));
    }
    warnOnce(warnings);
    publish(sent.holds);
    loop.execute(this::wake);
  }

  /**
   * Applies a renewal's outcome. For the first failure in a row, it returns the text of a warning,
   * which is to follow the lock's name.
   */
  private Optional<String> onRenewalOutcome(
      Hold hold, Operation.Outcome outcome, Moment asked, Moment now, double jitter) {
    boolean wasFailing = hold.renewal.isFailing();
    hold.renewal.onOutcome(outcome, asked, now, jitter);
    if (wasFailing
        || !hold.renewal.isFailing()
        || !hold.renewal.needsTimer()
        || !(outcome instanceof Operation.Failed failed)) {
      return Optional.empty();
    }
    String what =
        hold.renewal.isUncertain()
            ? " is uncertain: a renewal failed, and the lock is lost unless a retry succeeds in time"
            : " was not renewed";
    return Optional.of(what + ": " + failed.message());
  }

  /** Starts the release. All its attempts and repeats report the work as it stands now. */
  private CompletableFuture<Void> beginRelease(Hold hold, Caller caller) {
    Request.Release release = hold.release();
    CompletableFuture<Void> ended = new CompletableFuture<>();
    Futures.within(ended, () -> loop.execute(() -> release(hold, release, caller, ended)));
    return ended;
  }

  /** Sends the release as a call with retries, and logs a failure. */
  private void release(
      Hold hold, Request.Release release, Caller caller, CompletableFuture<Void> ended) {
    long limitMs = Math.min(hold.grant.ttlMs(), Service.ATTEMPT_MAX_MS);
    // An operation in a batch has no headers of its own.
    var source = new Service.Fixed<>(release, caller, release.headers().isEmpty());
    // An attempt gets half of the time, so that a dead pooled connection leaves time for a second.
    var call = service.call(source, Moment.steadyMs() + limitMs, limitMs / 2);
    call.whenComplete(
        (answer, error) -> {
          if (!onReleaseEnded(hold, release, error)) {
            String message =
                Leftovers.needsRepeat(error)
                    ? "releasing the lock %s failed, and is repeated in the background: %s"
                    : "releasing the lock %s failed, so it may still be held: %s";
            loop.log().warn(message.formatted(Json.write(release.resource()), error.getMessage()));
          }
          ended.complete(null);
        });
  }

  /**
   * Applies the outcome of {@link #release}, and returns whether the service no longer has the
   * grant.
   */
  private synchronized boolean onReleaseEnded(Hold hold, Request.Release release, Throwable error) {
    if (error == null) {
      hold.renewal.onReleased();
    } else {
      hold.renewal.onReleaseFailed(Problem.in(error), service.now());
    }
    boolean isGone = hold.renewal.state() == Renewal.State.ENDED;
    forget(hold, isGone || (Leftovers.needsRepeat(error) && repeatRelease(release)));
    if (holdsByLock.isEmpty()) {
      pruneRequests();
      timer.clear();
    }
    return isGone;
  }

  /**
   * Queues the release for retries in the background. Returns false if the queue has refused it.
   */
  private boolean repeatRelease(Request.Release release) {
    return leftovers.add(
        release.resource(),
        () -> service.attempt(release, Leftovers.TIMEOUT_MS, Leftovers.TIMEOUT_MS, silence -> {}));
  }

  private synchronized void onWithdrawn(Hold hold, boolean isFreed) {
    hold.renewal.onReleased();
    forget(hold, isFreed);
    loop.execute(this::wake);
  }

  private void change(List<Hold> holds, Consumer<Renewal> change) {
    holds.forEach(hold -> change.accept(hold.renewal));
    publish(holds);
  }

  /** Acts on the new states: reports losses, and plans, releases or forgets each grant. */
  private void publish(List<Hold> changed) {
    List<String> warnings = new ArrayList<>();
    for (Hold hold : changed) {
      Optional<Renewal.Loss> loss = hold.renewal.loss();
      if (loss.isPresent() && !hold.freed.isDone() && hold.lost.complete(loss.get())) {
        warnings.add(Json.write(hold.grant.resource()) + " is lost: " + loss.get().reason());
      }
      if (hold.renewal.beginForcedRelease(service.now())) {
        beginRelease(hold, Caller.NOBODY);
      }
      Renewal.Phase phase = hold.renewal.phase();
      if (phase == Renewal.Phase.DROPPED) {
        forget(hold, hold.renewal.state() == Renewal.State.ENDED);
      } else if (phase == Renewal.Phase.RELEASING) {
        unplan(hold);
      } else {
        plan(hold, service.now());
      }
    }
    warnOnce(warnings);
  }

  /** Returns whether the grant is new to the keeper. */
  private boolean remember(Hold hold) {
    return holdsByLock.computeIfAbsent(hold.grant.resource(), lock -> new HashSet<>()).add(hold);
  }

  private void forget(Hold hold, boolean isFreed) {
    unplan(hold);
    holdsByLock.getOrDefault(hold.grant.resource(), Collections.emptySet()).remove(hold);
    holdsByLock.remove(hold.grant.resource(), Set.of());
    hold.freed.complete(isFreed);
  }

  private List<Hold> holdsOf(String resource) {
    return List.copyOf(holdsByLock.getOrDefault(resource, Set.of()));
  }

  private List<Hold> allHolds() {
    return holdsByLock.values().stream().flatMap(Set::stream).toList();
  }

  private static NavigableSet<Plan> heapBy(ToLongFunction<Plan> moment) {
    return new TreeSet<>(Comparator.comparingLong(moment).thenComparingLong(Plan::number));
  }

  /** Logs one line for any number of locks. It does so in a new task, outside the monitor. */
  private void warnOnce(List<String> warnings) {
    if (!warnings.isEmpty()) {
      String others = warnings.size() == 1 ? "" : " (and " + (warnings.size() - 1) + " more)";
      loop.execute(() -> loop.log().warn("the lock " + warnings.get(0) + others));
    }
  }
}
