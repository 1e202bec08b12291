// A `Hold` is the client's record of one grant and of the application's work under it.
//
// Its `Renewal` knows how long the grant is valid. The hold adds what depends on the work: whether
// the work is still running, its maximum hold time, and how long the lock is kept after the work.
// From these it decides when the work has lost the lock, and whether a renewal or a release comes
// next. It reads no clock and sends nothing. The present time, `at`, comes from the keeper, which
// renews the client's locks, or from the guard, which is the application's handle on the lock.

import { type Instant, since } from "./clock.js";
import { LockLost } from "./errors.js";
import { quote } from "./log.js";
import { type Failure, Renewal } from "./renewal.js";
import { detailOf, type Grant, type Operation } from "./service.js";

/** After `maxHoldMs`, the work has this long to stop before its lock is released. */
const MAX_HOLD_GRACE_MS = 1000;
const STALLED = "the event loop was blocked, or the process paused";
const JUMPED = "the wall clock has jumped forward: it was set, or the machine was suspended";

/** The next request that a lock needs. */
export interface Step {
  readonly op: Operation["op"];
  readonly dueInMs: number;
}

export class Hold {
  readonly grant: Grant;
  readonly renewal: Renewal;
  /** `runIfFree` keeps its lock for this long after the grant, even if the work ends sooner. */
  atLeastMs = 0;
  readonly #maxHoldMs: number;
  readonly #began: Instant;
  readonly #onLoss: (loss: LockLost) => void;
  readonly #abort = new AbortController();
  #isWorking = true;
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

  /** The time until `advance` has something to do. */
  changesInMs(at: Instant): number {
    // A maximum hold time that has passed stays due until `advance` has told the work. After that
    // it must not count, or the keeper would wake for it again and again.
    const isWatchingMaxHold = this.#isWorking && !this.#maxHoldNoticedAt;
    const maxHoldLeftMs = isWatchingMaxHold ? this.#maxHoldLeftMs(at) : Infinity;
    return Math.min(this.renewal.remainingMs(at), maxHoldLeftMs);
  }

  atLeastLeftMs(at: Instant): number {
    return this.atLeastMs - since(this.#began, at);
  }

  /** Whether the work is running and within its maximum hold time. */
  isInUse(at: Instant): boolean {
    return this.#isWorking && this.#maxHoldLeftMs(at) > 0;
  }

  /** The time until a lock that is no longer in use may be released. */
  releaseDueInMs(at: Instant): number {
    return Math.max(this.#isWorking ? this.#graceLeftMs(at) : 0, this.atLeastLeftMs(at));
  }

  /**
   * A lock is renewed while it is in use, and afterwards if its validity would end before
   * `atLeastMs`. Otherwise its next request is the release.
   */
  nextStep(at: Instant): Step {
    if (this.isInUse(at) || this.renewal.remainingMs(at) <= this.atLeastLeftMs(at)) {
      return { op: "renew", dueInMs: this.renewal.renewalDueInMs(at) };
    }
    const dueInMs = Math.max(this.releaseDueInMs(at), this.renewal.releaseAllowedInMs(at));
    return { op: "release", dueInMs };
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

  endWork(): void {
    this.#isWorking = false;
  }

  /**
   * The grace counts from when the work was told of its loss, and only on the steady clock.
   * Otherwise a stall or a step of the wall clock could use it up before the work has had time to
   * stop.
   */
  #graceLeftMs(at: Instant): number {
    return (this.#maxHoldNoticedAt ?? at).steady + MAX_HOLD_GRACE_MS - at.steady;
  }

  #maxHoldLeftMs(at: Instant): number {
    return this.#maxHoldMs - since(this.#began, at);
  }
}
