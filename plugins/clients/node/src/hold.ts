// A `Hold` is the client's record of one grant and of the application's work under it.
//
// Its `Renewal` knows how long the grant is valid. The hold adds what depends on the work: whether
// the work is still running, whether it has failed, and its maximum hold time. From these it
// decides when the work has lost the lock, and what the release reports. It reads no clock and
// sends nothing. The present time, `at`, comes from the keeper, which renews the client's locks, or
// from the guard, which is the application's handle on the lock.

import { type Instant, since } from "./clock.js";
import { LockLost } from "./errors.js";
import { quote } from "./log.js";
import { type Failure, Renewal } from "./renewal.js";
import { detailOf, type Grant, type Report } from "./service.js";

/** After `maxHoldMs`, the work has this long to stop before its lock is released. */
const MAX_HOLD_GRACE_MS = 1000;
const STALLED = "the event loop was blocked, or the process paused";
const JUMPED = "the wall clock has jumped forward: it was set, or the machine was suspended";

export class Hold {
  readonly grant: Grant;
  readonly renewal: Renewal;
  /** Whether the work is a leader's term, which has no outcome. */
  isTerm = false;
  readonly #maxHoldMs: number;
  readonly #began: Instant;
  readonly #onLoss: (loss: LockLost) => void;
  readonly #abort = new AbortController();
  #isWorking = true;
  #hasFailed = false;
  /** When `advance` first found that the maximum hold time has passed. */
  #maxHoldNoticedAt: Instant | undefined;
  #loss: LockLost | undefined;

  constructor(grant: Grant, maxHoldMs: number, at: Instant, onLoss: (loss: LockLost) => void) {
    this.grant = grant;
    this.renewal = new Renewal(grant.ttlMs, grant.validity);
    this.#maxHoldMs = maxHoldMs;
    this.#began = at;
    this.#onLoss = onLoss;
  }

  get isWorking(): boolean {
    return this.#isWorking;
  }

  get loss(): LockLost | undefined {
    return this.#loss;
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** How long the work can rely on the lock. */
  remainingMs(at: Instant): number {
    if (!this.#isWorking || this.#loss) return 0;
    return Math.min(this.renewal.remainingMs(at), this.#maxHoldLeftMs(at));
  }

  /** Whether `advance` has told the work that its maximum hold time has passed. */
  get isPastMaxHold(): boolean {
    return this.#maxHoldNoticedAt !== undefined;
  }

  /**
   * The time until `advance` has something to do, or, past the maximum hold time, until the release
   * is due.
   *
   * That grace counts from when the work was told of its loss, and only on the steady clock.
   * Otherwise a stall or a step of the wall clock could use it up before the work has had time to
   * stop.
   */
  changesInMs(at: Instant): number {
    const noticedAt = this.#maxHoldNoticedAt;
    if (noticedAt) return noticedAt.steady + MAX_HOLD_GRACE_MS - at.steady;
    return Math.min(this.renewal.remainingMs(at), this.#maxHoldLeftMs(at));
  }

  /** A lock is renewed only within its maximum hold time. */
  renewalDueInMs(at: Instant): number {
    return this.#maxHoldLeftMs(at) > 0 ? this.renewal.renewalDueInMs(at) : Infinity;
  }

  /** Applies the passing of time, and tells the work if its lock is lost. */
  advance(at: Instant): void {
    this.renewal.advance(at);
    const { state, failure } = this.renewal;
    if (this.#maxHoldLeftMs(at) <= 0) {
      this.#maxHoldNoticedAt ??= at;
      this.lose("the lock reached its maximum hold time (maxHoldMs)");
    } else if (state === "ended" && failure) {
      this.lose(detailOf(failure.problem), failure);
    } else if (state === "expired") {
      let why = failure ? detailOf(failure.problem) : STALLED;
      if (this.renewal.isValidOnOtherClocks(at)) why = JUMPED;
      this.lose(`no renewal was confirmed in time (${why})`, { cause: failure?.cause });
    }
  }

  /** Tells the work to stop, by aborting its signal. That alone does not end the renewals. */
  lose(why: string, { problem, cause }: Partial<Failure> = {}): void {
    if (!this.#isWorking || this.#loss) return;
    const message = `the lock ${quote(this.grant.resource)} is lost: ${why}`;
    this.#loss = new LockLost(message, problem, cause ? { cause } : {});
    this.#onLoss(this.#loss);
    this.#abort.abort(this.#loss);
  }

  fail(): void {
    this.#hasFailed = true;
  }

  /**
   * Returns what the release reports. A run that has lost its lock counts as failed, whether by an
   * expiry, `maxHoldMs` or `close`, because it may have been cut short.
   */
  report(waivesAtLeast: boolean): Report {
    const isRun = this.grant.run !== undefined;
    const hasFailed = (this.#hasFailed && !this.isTerm) || (isRun && this.#loss !== undefined);
    return { hasFailed, isRun, waivesAtLeast };
  }

  endWork(): void {
    this.#isWorking = false;
  }

  #maxHoldLeftMs(at: Instant): number {
    return this.#maxHoldMs - since(this.#began, at);
  }
}
