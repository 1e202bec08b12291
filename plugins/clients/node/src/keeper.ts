// The keeper renews all locks of a client in the background. It also releases a lock when its work
// has ended, or hangs after `maxHoldMs`. It has a `Hold` for each lock, which says what that lock
// needs next. A lock's work is the application's code under it. Its validity is how long the
// service has promised to keep it.
//
// Every lock is in the heap `timers`, under the next moment at which it needs attention. One alarm
// wakes the keeper for the first of those moments. A lock whose renewal is due then waits in the
// heap `due` until another request may be opened, and the lock whose validity ends first goes
// first. A request for several locks is a batch, and takes up to `batchSize`. Its outcome is
// applied to just those locks, which then get a new moment in `timers`. So no step has to go
// through all locks.
//
// A lock stays in `timers` even while it is due or being renewed, so its loss is reported on time
// whatever the network does. A request that has passed its timeout is overdue. It counts as failed,
// but stays open, because on a slow network its answer may still renew the locks.
//
// Renewals must get through a gateway that passes single requests but not batches. So a refused
// batch shrinks `batchSize`, down to single requests. And if a renewal has got no answer from
// Leasehold while its validity is running out, it is sent as a request of its own, called a
// fallback.
//
// See docs/client-design.md#the-keeper.

import { type Instant, JUMP_MIN_MS, since, steadyNow } from "./clock.js";
import { withoutCaller } from "./context.js";
import { ignoreLoss, LeaseholdError, LockLost, messageOf, type Problem } from "./errors.js";
import { Heap } from "./heap.js";
import { Hold } from "./hold.js";
import { type Logger, quote } from "./log.js";
import {
  CONNECTIONS_MAX,
  detailOf,
  type Grant,
  type GrantId,
  isDefinite,
  type Operation,
  type Outcome,
  PAUSE_MAX_MS,
  type Report,
  saysGrantHasEnded,
  type Service,
} from "./service.js";
import { startTimer } from "./timers.js";

/**
 * The keeper wakes at least this often. Timers stand still while the machine is suspended, so only
 * a look at the clocks shows that locks have expired meanwhile.
 */
const SLEEP_MAX_MS = 1000;
/** The most operations that the service accepts in one batch. */
const BATCH_MAX = 256;
/** Limits the open requests to as many as can carry this number of locks. */
const RENEWALS_OPEN_MAX = 1024;
/**
 * The timeout of a request, as a share of the shortest TTL in it. A renewal is due with two thirds
 * of the TTL left, so three attempts fit in before the lock is lost.
 */
const TIMEOUT_SHARE = 1 / 5;
/**
 * Bounds the connections that overdue requests keep open. Four full batches can be open at once, so
 * with 12 a full batch stays open for at least three more timeouts.
 */
const OVERDUE_MAX = 12;

/**
 * Which limit on open requests a request counts against. Fallbacks have a limit of their own, so
 * that stuck batches cannot hold them up.
 */
type Lane = "usual" | "fallback";

/** A request that has passed its timeout, and whose answer still counts. */
interface OverdueRequest {
  readonly holds: readonly Hold[];
  readonly sent: Instant;
  readonly hangUp: AbortController;
}

export class Keeper {
  readonly service: Service;
  readonly log: Logger;
  readonly #holds = new Set<Hold>();
  /** The same locks, by resource and token. */
  readonly #byResource = new Map<string, Map<number, Hold>>();
  /**
   * The locks for which the alarm keeps the process alive: those that can be lost by the passing of
   * time, which most of the fake's locks cannot.
   */
  readonly #keepingAlive = new Set<Hold>();
  /** The keys of both heaps are times on the steady clock, plus `#skippedMs`. */
  readonly #timers = new Heap<Hold>();
  readonly #due = new Heap<Hold>();
  /**
   * The total of the suspends and forward jumps of the wall clock, which the steady clock has
   * missed. Adding it to the present time makes all locks come due that much sooner.
   */
  #skippedMs = 0;
  #lastWake: Instant;
  #alarm: { at: number; isBackground: boolean; stop(): void } | undefined;
  #batchSize = BATCH_MAX;
  /** When a batch was last refused. `PAUSE_MAX_MS` later, the keeper tries full batches again. */
  #refusedAt = 0;
  readonly #openRequests: Record<Lane, number> = { usual: 0, fallback: 0 };
  /** The oldest request comes first. Overdue requests do not count in `#openRequests`. */
  readonly #overdue = new Set<OverdueRequest>();
  #releasesUnderWay = 0;
  readonly #unloggedLosses: string[] = [];
  /** Whether no lock was left to its TTL since the shutdown began. */
  #areAllFreed = true;
  #onIdle: (() => void) | undefined;

  constructor(service: Service, log: Logger) {
    this.service = service;
    this.log = log;
    this.#lastWake = service.now();
  }

  /** Starts to renew a new grant. */
  keep(grant: Grant, maxHoldMs: number): Hold {
    const at = this.service.now();
    const hold = new Hold(grant, maxHoldMs, at, (loss) => this.#logLoss(loss));
    if (Number.isFinite(hold.changesInMs(at))) this.#keepingAlive.add(hold);
    this.#add(hold, at);
    return hold;
  }

  find({ resource, token }: GrantId): Hold | undefined {
    return this.#byResource.get(resource)?.get(token);
  }

  holdsOf(resource: string): Hold[] {
    return [...(this.#byResource.get(resource)?.values() ?? [])];
  }

  /** Ends the lock at once, as if the service had refused a renewal with the problem. */
  revoke(hold: Hold, problem: Problem): void {
    const at = this.service.now();
    hold.renewal.apply({ kind: "failed", problem }, at, 0);
    hold.advance(at);
    this.#remove(hold);
  }

  /** Ends the work, and throws a LockLost if the lock has not lasted through it. */
  async release(hold: Hold, { waivesAtLeast = false } = {}): Promise<void> {
    const at = this.service.now();
    hold.advance(at);
    if (!hold.isWorking) return;
    hold.endWork();
    if (hold.renewal.state === "ended") this.#remove(hold);
    else await this.#sendRelease(hold, hold.report(waivesAtLeast));
    if (hold.loss) throw hold.loss;
  }

  /** Tells all work to stop. Each lock is renewed until its work has ended, or until `stop`. */
  beginShutdown(): void {
    this.#areAllFreed = true;
    for (const hold of this.#holds) hold.lose("the client is closing");
  }

  /** Waits after `beginShutdown` until no lock is left, and returns whether all were freed. */
  drain(): Promise<boolean> {
    return new Promise((resolve) => {
      this.#onIdle = () => resolve(this.#areAllFreed);
      this.#restIfIdle();
    });
  }

  /** Leaves the remaining locks to their TTLs. */
  stop(): void {
    const holds = [...this.#holds];
    this.#warnOnce(
      holds.map(
        ({ grant }) => `the lock ${quote(grant.resource)} may stay held until its TTL expires`,
      ),
    );
    for (const hold of holds) this.#remove(hold);
  }

  async #sendRelease(hold: Hold, report: Report): Promise<void> {
    this.#releasesUnderWay += 1;
    this.#remove(hold);
    try {
      await this.service.release(hold.grant, report);
    } catch (error) {
      this.#judgeFailedRelease(hold, report, error);
    } finally {
      this.#releasesUnderWay -= 1;
      this.#restIfIdle();
    }
  }

  /**
   * Handles the error of a release. It throws a LockLost if the service says that the grant had
   * already ended, and the work has not been told of a loss. After any other error, the release is
   * retried in the background if possible, and otherwise the lock is left to its TTL.
   */
  #judgeFailedRelease(hold: Hold, report: Report, error: unknown): void {
    const name = quote(hold.grant.resource);
    if (!(error instanceof LeaseholdError && saysGrantHasEnded(error.problem))) {
      const isRepeated = !isDefinite(error) && this.service.repeatRelease?.(hold.grant, report);
      if (!isRepeated) this.#areAllFreed = false;
      const consequence = isRepeated
        ? "and is repeated in the background"
        : "so the lock may stay held until its TTL expires";
      this.log.warn(`releasing the lock ${name} failed, ${consequence}: ${messageOf(error)}`);
      return;
    }
    // If the grant has expired and the validity is over too, the expiry is no loss. The work had
    // ended while the lock was valid, or else `hold.loss` is set.
    const isValid = hold.renewal.remainingMs(this.service.now()) > 0;
    if (hold.loss || (error.problem.how === "expired" && !isValid)) return;
    const loss = new LockLost(`the lock ${name} is lost: ${error.message}`, error.problem, {
      cause: error,
    });
    this.#logLoss(loss);
    throw loss;
  }

  /** Puts the lock into `timers` under the next moment at which it needs attention. */
  #plan(hold: Hold, at: Instant): void {
    const inMs = Math.min(hold.changesInMs(at), hold.renewalDueInMs(at));
    this.#due.delete(hold);
    this.#timers.set(hold, this.#timeOf(at) + inMs);
  }

  /** Attends to the locks whose moment has come, starts requests, and sets the alarm again. */
  #wake(): void {
    this.#stopAlarm();
    const at = this.service.now();
    const skippedMs = since(this.#lastWake, at) - (at.steady - this.#lastWake.steady);
    if (skippedMs > JUMP_MIN_MS) this.#skippedMs += skippedMs;
    this.#lastWake = at;
    if (at.steady >= this.#refusedAt + PAUSE_MAX_MS) this.#batchSize = BATCH_MAX;
    // All these locks are taken out of the heap first. A lock may be planned again for this very
    // moment, and a loop over the heap would then never end.
    for (const hold of this.#timers.takeUpTo(this.#timeOf(at))) this.#attend(hold, at);
    this.#pruneOverdue();
    for (let lane = this.#freeLane(at); lane; lane = this.#freeLane(at)) {
      const holds = this.#nextRequest(lane === "usual" ? this.#batchSize : 1, at);
      if (holds.length > 0) void this.#send(holds, lane, at);
    }
    this.#setAlarm();
  }

  /** Deals with a lock whose moment has come. */
  #attend(hold: Hold, at: Instant): void {
    hold.advance(at);
    // `advance` may have run the application's abort listeners, which may have released any lock.
    if (!this.#holds.has(hold)) return;
    const { state } = hold.renewal;
    if (state === "ended") {
      this.#remove(hold);
    } else if (hold.isPastMaxHold && hold.changesInMs(at) <= 0) {
      // The lock needs its release even if its validity is over, because a restart of the service
      // gives every grant its whole TTL again.
      hold.renewal.markEnded();
      this.#sendRelease(hold, hold.report(false)).catch(ignoreLoss);
    } else if (state === "expired" && !hold.isPastMaxHold) {
      this.#areAllFreed = false;
      this.#remove(hold);
    } else if (hold.renewalDueInMs(at) <= 0) {
      this.#due.set(hold, this.#timeOf(at) + hold.renewal.remainingMs(at));
      this.#timers.set(hold, this.#timeOf(at) + hold.changesInMs(at));
    } else {
      this.#plan(hold, at);
    }
  }

  /** The lane in which a request for the first due lock may be opened now, if any. */
  #freeLane(at: Instant): Lane | undefined {
    const hold = this.#due.first?.item;
    if (!hold) return undefined;
    if (this.#goesAsFallback(hold, at)) return "fallback";
    const openMax = Math.min(RENEWALS_OPEN_MAX / this.#batchSize, CONNECTIONS_MAX);
    return this.#openRequests.usual < openMax ? "usual" : undefined;
  }

  #goesAsFallback({ renewal }: Hold, at: Instant): boolean {
    return this.#openRequests.fallback < CONNECTIONS_MAX && renewal.shouldGoAlone(at);
  }

  /**
   * Takes the locks for one request: the due locks, and after them locks that will soon be due. So
   * locks that were taken at different times come to share their renewals.
   */
  #nextRequest(size: number, at: Instant): Hold[] {
    const holds: Hold[] = [];
    while (holds.length < size) {
      const hold = (this.#due.first ?? this.#timers.first)!.item;
      if (holds.length > 0 && this.#goesAsFallback(hold, at)) break;
      // A due lock is checked again, because its maximum hold time may have ended meanwhile.
      const mayJoin = hold.renewalDueInMs(at) <= hold.renewal.earlyMs;
      if (mayJoin) hold.renewal.markSending();
      this.#plan(hold, at);
      if (!mayJoin) break;
      holds.push(hold);
    }
    return holds;
  }

  /** Makes one attempt. An overdue request is settled twice: at its timeout, and at its end. */
  async #send(holds: Hold[], lane: Lane, at: Instant): Promise<void> {
    const operations = holds.map((hold): Operation => {
      const { resource, token } = hold.grant;
      return { op: "renew", resource, token };
    });
    const ttlsMs = holds.map((hold) => hold.grant.ttlMs);
    const hangUp = new AbortController();
    const request = { holds, sent: at, hangUp };
    const settle = (outcomes: Outcome[]) => {
      this.#openRequests[lane] -= 1;
      this.#settle(holds, outcomes);
    };
    this.#openRequests[lane] += 1;
    const outcomes = await this.service.attempt(operations, {
      timeoutMs: Math.min(...ttlsMs) * TIMEOUT_SHARE,
      usefulMs: Math.max(...ttlsMs),
      signal: hangUp.signal,
      onOverdue: (failures) => {
        this.#overdue.add(request);
        settle(failures);
      },
    });
    if (hangUp.signal.aborted) return;
    if (outcomes[0]!.kind === "refused") {
      // The refusal of an older, larger batch must not raise the size again.
      this.#batchSize = Math.min(this.#batchSize, Math.max(Math.floor(holds.length / 4), 1));
      this.#refusedAt = steadyNow();
    }
    const wasOverdue = this.#overdue.delete(request);
    if (wasOverdue) this.#settleLate(holds, outcomes);
    else settle(outcomes);
  }

  /** Applies the outcomes of a request, or its timeout, to its locks. */
  #settle(holds: Hold[], outcomes: Outcome[]): void {
    const at = this.service.now();
    // All locks get the same jitter, so that their retries are due together and share a batch
    // again.
    const jitter = Math.random();
    const warnings: string[] = [];
    for (const [index, hold] of holds.entries()) {
      // The lock was released or dropped while this request was in flight.
      if (!this.#holds.has(hold)) continue;
      const { renewal, grant } = hold;
      const outcome = outcomes[index]!;
      const hadFailed = Boolean(renewal.failure);
      renewal.apply(outcome, at, jitter);
      this.#plan(hold, at);
      if (outcome.kind !== "failed" || renewal.isOver || hadFailed) continue;
      warnings.push(
        `the lock ${quote(grant.resource)} is uncertain: a renewal failed, ` +
          `and the lock is lost unless a retry succeeds in time: ${detailOf(outcome.problem)}`,
      );
    }
    this.#warnOnce(warnings);
    this.#wake();
  }

  /** Applies the outcomes of an overdue request, whose timeout has already counted as a failure. */
  #settleLate(holds: Hold[], outcomes: Outcome[]): void {
    const at = this.service.now();
    for (const [index, hold] of holds.entries()) {
      if (!this.#holds.has(hold)) continue;
      hold.renewal.applyLate(outcomes[index]!, at);
      this.#plan(hold, at);
    }
    this.#wake();
  }

  /**
   * Aborts the overdue requests whose answer could not lengthen any lock's validity, and the oldest
   * requests beyond `OVERDUE_MAX`.
   */
  #pruneOverdue(): void {
    const canHelp = ({ holds, sent }: OverdueRequest) =>
      holds.some((hold) => this.#holds.has(hold) && hold.renewal.canGainFrom(sent));
    const kept = [...this.#overdue].filter(canHelp).slice(-OVERDUE_MAX);
    for (const request of this.#overdue) {
      if (kept.includes(request)) continue;
      this.#overdue.delete(request);
      request.hangUp.abort();
    }
  }

  #timeOf(at: Instant): number {
    return at.steady + this.#skippedMs;
  }

  /**
   * Sets the alarm for the first lock in `timers`, and within `SLEEP_MAX_MS`. It never postpones an
   * alarm that is set. Otherwise a stream of new locks could keep the keeper from ever waking, and
   * from noticing a suspend.
   */
  #setAlarm(): void {
    if (!this.#timers.first) return;
    const firstAt = this.#timers.first.key - this.#skippedMs;
    const at = Math.min(firstAt, this.#alarm?.at ?? steadyNow() + SLEEP_MAX_MS);
    const isBackground = this.#keepingAlive.size === 0;
    if (at === this.#alarm?.at && isBackground === this.#alarm.isBackground) return;
    this.#stopAlarm();
    const start = () => startTimer(at - steadyNow(), () => this.#wake(), { isBackground });
    this.#alarm = { at, isBackground, stop: withoutCaller(start) };
  }

  #stopAlarm(): void {
    this.#alarm?.stop();
    this.#alarm = undefined;
  }

  #add(hold: Hold, at: Instant): void {
    const { resource, token } = hold.grant;
    this.#holds.add(hold);
    this.#byResource.set(resource, (this.#byResource.get(resource) ?? new Map()).set(token, hold));
    this.#plan(hold, at);
    this.#setAlarm();
  }

  #remove(hold: Hold): void {
    const byToken = this.#byResource.get(hold.grant.resource);
    byToken?.delete(hold.grant.token);
    if (byToken?.size === 0) this.#byResource.delete(hold.grant.resource);
    for (const all of [this.#holds, this.#keepingAlive, this.#timers, this.#due]) all.delete(hold);
    this.#restIfIdle();
    this.#setAlarm();
  }

  /** If no lock is left, stops the alarm and the overdue requests, and lets `drain` finish. */
  #restIfIdle(): void {
    if (this.#holds.size > 0) return;
    this.#stopAlarm();
    this.#pruneOverdue();
    if (this.#releasesUnderWay === 0) this.#onIdle?.();
  }

  /** Logs in a microtask, so that locks which are lost together share one line. */
  #logLoss(loss: LockLost): void {
    this.#unloggedLosses.push(loss.message);
    void Promise.resolve().then(() => this.#warnOnce(this.#unloggedLosses.splice(0)));
  }

  /** Logs the first of the warnings, with the number of the others. */
  #warnOnce([first, ...others]: string[]): void {
    if (first === undefined) return;
    this.log.warn(others.length > 0 ? `${first} (and ${others.length} more locks)` : first);
  }
}
