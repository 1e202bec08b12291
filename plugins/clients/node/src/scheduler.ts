// Renews and releases all locks of a client, with one timer.

import { type Instant, steadyNow } from "./clock.js";
import { withoutCaller } from "./context.js";
import { LeaseholdError, LockLost, messageOf, type Problem } from "./errors.js";
import { Hold, type Limits } from "./hold.js";
import { type Logger, quote } from "./log.js";
import {
  detailOf,
  type Grant,
  isDefinite,
  type Operation,
  type Outcome,
  saysGrantHasEnded,
  type Service,
} from "./service.js";
import { startTimer } from "./timers.js";

/** Timers stand still in a suspend, so only a look at the clocks shows one. */
const SLEEP_MAX_MS = 1000;
/** The service's limit. */
const BATCH_MAX = 256;
/** That is enough to have a thousand renewals under way, on few connections. */
const BATCHES_AT_ONCE = 4;
/** A renewal that is due within this share of its TTL joins a batch that is sent anyway. */
const EARLY_SHARE = 1 / 10;
/** With this share of the TTL for each, three attempts fit into what is left of a validity. */
const TIMEOUT_SHARE = 1 / 5;
/** Each takes a connection. With so many, a batch runs on for three more time-outs at least. */
const OVERDUE_MAX = 3 * BATCHES_AT_ONCE;

/** What becomes of a release that has failed. */
type Fate = "repeated" | "left";

/** A batch that has had its time-out, and whose answer still counts. */
interface OverdueBatch {
  readonly holds: readonly Hold[];
  readonly sent: Instant;
  readonly hangUp: AbortController;
}

interface Shutdown {
  areAllFreed: boolean;
  onIdle?: () => void;
}

export class Scheduler {
  readonly service: Service;
  readonly log: Logger;
  readonly #holds = new Set<Hold>();
  /** Only a lock whose work depends on the timer keeps the process alive. */
  readonly #keepingAlive = new Set<Hold>();
  readonly #unloggedLosses: string[] = [];
  #alarm: { at: number; isBackground: boolean; stop(): void } | undefined;
  /** The oldest comes first. They do not count as under way. */
  readonly #overdue = new Set<OverdueBatch>();
  #batchesUnderWay = 0;
  #releasesUnderWay = 0;
  #shutdown: Shutdown | undefined;

  constructor(service: Service, log: Logger) {
    this.service = service;
    this.log = log;
  }

  keep(grant: Grant, limits: Limits): Hold {
    const at = this.service.now();
    const hold = new Hold(grant, limits, at, (loss) => this.#logLoss(loss));
    const sleepMs = this.#sleepMs(hold, at);
    this.#holds.add(hold);
    if (Number.isFinite(sleepMs)) this.#keepingAlive.add(hold);
    this.#wakeWithin(sleepMs);
    return hold;
  }

  holdsOf(resource: string): Hold[] {
    return [...this.#holds].filter((hold) => hold.grant.resource === resource);
  }

  /** Takes the news that the grant has ended. */
  revoke(hold: Hold, problem: Problem): void {
    const at = this.service.now();
    hold.renewal.apply({ kind: "failed", problem }, at, 0);
    hold.advance(at);
    this.#remove(hold);
  }

  /** Ends the work, and throws a LockLost if the lock has not lasted through it. */
  async release(hold: Hold, when: "now" | "afterAtLeast"): Promise<void> {
    const at = this.service.now();
    hold.advance(at);
    if (!hold.isWorking) return;
    hold.endWork();
    if (when === "afterAtLeast" && hold.atLeastLeftMs(at) > 0) {
      // A lock that has expired under its work was forgotten, and needs its release all the same.
      this.#holds.add(hold);
      this.#keepingAlive.delete(hold);
      this.#wakeWithin(0);
    } else if (hold.renewal.state === "ended") {
      this.#remove(hold);
    } else {
      await this.#sendRelease(hold);
    }
    if (hold.loss) throw hold.loss;
  }

  /** Tells all work to stop. Its locks are renewed until it has, or until `stop`. */
  beginShutdown(): void {
    this.#shutdown = { areAllFreed: true };
    for (const hold of this.#holds) hold.lose("the client is closing");
    this.#wakeWithin(0);
  }

  /** Waits after `beginShutdown` until no lock is left, and returns whether all were freed. */
  drain(): Promise<boolean> {
    const shutdown = this.#shutdown!;
    return new Promise((resolve) => {
      shutdown.onIdle = () => resolve(shutdown.areAllFreed);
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

  async #sendRelease(hold: Hold): Promise<void> {
    this.#releasesUnderWay += 1;
    this.#remove(hold);
    try {
      await this.service.release(hold.grant);
    } catch (error) {
      this.#judgeFailedRelease(hold, error);
    } finally {
      this.#releasesUnderWay -= 1;
      this.#restIfIdle();
    }
  }

  /** Throws if the failure shows a loss that the work has not been told of. */
  #judgeFailedRelease(hold: Hold, error: unknown): void {
    const name = quote(hold.grant.resource);
    if (!(error instanceof LeaseholdError && saysGrantHasEnded(error.problem))) {
      const fate = isDefinite(error) ? this.#leaveToTtl(hold) : this.#repeatRelease(hold);
      this.log.warn(releaseWarning(hold, fate, messageOf(error)));
      return;
    }
    // An expiry after the validity has come after the work too.
    const isValid = hold.renewal.remainingMs(this.service.now()) > 0;
    if (hold.loss || (error.problem.how === "expired" && !isValid)) return;
    const loss = new LockLost(`the lock ${name} is lost: ${error.message}`, error.problem, {
      cause: error,
    });
    this.#logLoss(loss);
    throw loss;
  }

  #repeatRelease(hold: Hold): Fate {
    if (!this.service.repeatRelease?.(hold.grant)) return this.#leaveToTtl(hold);
    hold.renewal.handOver();
    this.#remove(hold);
    return "repeated";
  }

  #leaveToTtl(hold: Hold): Fate {
    this.#noteNotFreed();
    this.#remove(hold);
    return "left";
  }

  #wake(): void {
    this.#stopAlarm();
    this.#advanceAll(this.service.now());
    this.#pruneOverdue();
    // The application's abort listeners have run, and may have taken long.
    const at = this.service.now();
    while (this.#batchesUnderWay < BATCHES_AT_ONCE) {
      const batch = this.#nextBatch(at);
      if (batch.length === 0) break;
      void this.#sendBatch(batch, at);
    }
    let sleepMs = Infinity;
    for (const hold of this.#holds) sleepMs = Math.min(sleepMs, this.#sleepMs(hold, at));
    this.#wakeWithin(sleepMs);
  }

  #advanceAll(at: Instant): void {
    const warnings: string[] = [];
    for (const hold of this.#holds) {
      hold.advance(at);
      const { state, failure } = hold.renewal;
      const isLeftForAtLeast = this.#shutdown && !hold.isWorking && hold.atLeastLeftMs(at) > 0;
      if (state === "ended" || isLeftForAtLeast) {
        this.#remove(hold);
      } else if (state === "expired" && hold.isInUse(at)) {
        this.#leaveToTtl(hold);
      } else if (state === "expired" && hold.releaseDueInMs(at) <= 0) {
        // The end of the validity does not spare the release, since a restart renews the grant.
        const fate = this.#repeatRelease(hold);
        if (failure) warnings.push(releaseWarning(hold, fate, detailOf(failure.problem)));
      }
    }
    this.#warnOnce(warnings);
  }

  #nextBatch(at: Instant): Hold[] {
    const holds = [...this.#holds];
    if (!holds.some((hold) => hold.nextStep(at).dueInMs <= 0)) return [];
    return holds
      .filter((hold) => mayJoinBatch(hold, at))
      .toSorted((a, b) => a.renewal.remainingMs(at) - b.renewal.remainingMs(at))
      .slice(0, BATCH_MAX);
  }

  async #sendBatch(holds: Hold[], at: Instant): Promise<void> {
    const operations = holds.map((hold): Operation => {
      const { resource, token } = hold.grant;
      return { op: hold.nextStep(at).op, resource, token };
    });
    const ttlsMs = holds.map((hold) => hold.grant.ttlMs);
    const hangUp = new AbortController();
    const batch = { holds, sent: at, hangUp };
    const settle = (outcomes: Outcome[]) => {
      this.#batchesUnderWay -= 1;
      this.#applyOutcomes(holds, operations, outcomes);
      this.#wake();
    };
    for (const hold of holds) hold.renewal.markSending();
    this.#batchesUnderWay += 1;
    const outcomes = await this.service.batch(operations, {
      timeoutMs: Math.min(...ttlsMs) * TIMEOUT_SHARE,
      usefulMs: Math.max(...ttlsMs),
      signal: hangUp.signal,
      onOverdue: (failures) => {
        this.#overdue.add(batch);
        settle(failures);
      },
    });
    if (hangUp.signal.aborted) return;
    const wasOverdue = this.#overdue.delete(batch);
    if (wasOverdue) this.#applyLateOutcomes(holds, outcomes);
    else settle(outcomes);
  }

  #applyLateOutcomes(holds: Hold[], outcomes: Outcome[]): void {
    const at = this.service.now();
    for (const [index, hold] of holds.entries()) {
      if (this.#holds.has(hold)) hold.renewal.applyLate(outcomes[index]!, at);
    }
    this.#wake();
  }

  /** Hangs up on the batches that can help no lock, and on the oldest of too many. */
  #pruneOverdue(): void {
    const canHelp = ({ holds, sent }: OverdueBatch) =>
      holds.some((hold) => this.#holds.has(hold) && hold.renewal.canGainFrom(sent));
    const kept = [...this.#overdue].filter(canHelp).slice(-OVERDUE_MAX);
    for (const batch of this.#overdue) {
      if (kept.includes(batch)) continue;
      this.#overdue.delete(batch);
      batch.hangUp.abort();
    }
  }

  #applyOutcomes(holds: Hold[], operations: Operation[], outcomes: Outcome[]): void {
    const at = this.service.now();
    // With the same jitter, the locks of a batch are retried in one batch too.
    const jitter = Math.random();
    const warnings: string[] = [];
    for (const [index, hold] of holds.entries()) {
      // A release has overtaken this renewal.
      if (!this.#holds.has(hold)) continue;
      const { renewal, grant } = hold;
      const hadFailed = Boolean(renewal.failure);
      renewal.apply(outcomes[index]!, at, jitter);
      const { failure } = renewal;
      if (!failure || renewal.isOver) continue;
      const why = detailOf(failure.problem);
      if (operations[index]!.op === "release") {
        warnings.push(releaseWarning(hold, this.#repeatRelease(hold), why));
      } else if (!hadFailed) {
        warnings.push(
          `the lock ${quote(grant.resource)} is uncertain: a renewal failed, ` +
            `and the lock is lost unless a retry succeeds in time: ${why}`,
        );
      }
    }
    this.#warnOnce(warnings);
  }

  #sleepMs(hold: Hold, at: Instant): number {
    const awaitsLateRelease = hold.renewal.state === "expired" && !hold.isInUse(at);
    if (awaitsLateRelease) return hold.releaseDueInMs(at);
    // While no further batch may start, the end of one wakes the scheduler.
    if (this.#batchesUnderWay === BATCHES_AT_ONCE) return hold.changesInMs(at);
    return Math.min(hold.changesInMs(at), hold.nextStep(at).dueInMs);
  }

  #wakeWithin(ms: number): void {
    if (this.#holds.size === 0) return;
    const at = Math.min(steadyNow() + Math.min(ms, SLEEP_MAX_MS), this.#alarm?.at ?? Infinity);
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

  #remove(hold: Hold): void {
    this.#holds.delete(hold);
    this.#keepingAlive.delete(hold);
    this.#restIfIdle();
    this.#wakeWithin(Infinity);
  }

  #restIfIdle(): void {
    if (this.#holds.size > 0) return;
    this.#stopAlarm();
    this.#pruneOverdue();
    if (this.#releasesUnderWay === 0) this.#shutdown?.onIdle?.();
  }

  #noteNotFreed(): void {
    if (this.#shutdown) this.#shutdown.areAllFreed = false;
  }

  /** Locks that are lost together share a line. */
  #logLoss(loss: LockLost): void {
    this.#unloggedLosses.push(loss.message);
    void Promise.resolve().then(() => this.#warnOnce(this.#unloggedLosses.splice(0)));
  }

  #warnOnce([first, ...others]: string[]): void {
    if (first === undefined) return;
    this.log.warn(others.length > 0 ? `${first} (and ${others.length} more locks)` : first);
  }
}

function releaseWarning({ grant }: Hold, fate: Fate, why: string): string {
  const consequence =
    fate === "repeated"
      ? "and is repeated in the background"
      : "so the lock may stay held until its TTL expires";
  return `releasing the lock ${quote(grant.resource)} failed, ${consequence}: ${why}`;
}

function mayJoinBatch(hold: Hold, at: Instant): boolean {
  const { op, dueInMs } = hold.nextStep(at);
  const mayBeEarly = op === "renew" && hold.renewal.state === "confirmed";
  return dueInMs <= (mayBeEarly ? hold.grant.ttlMs * EARLY_SHARE : 0);
}
