// Retries failed releases, and failed withdrawals of abandoned acquires, in the background. So
// their locks are freed soon after an outage. Each of them is a leftover.
//
// One loop tries the leftovers one at a time, until Leasehold has given a final answer for each or
// the client closes. A leftover is not dropped when its TTL has passed, because a restart or a
// failover of the service gives every grant its whole TTL again.

import { withoutCaller } from "../context.js";
import { messageOf } from "../errors.js";
import { type Logger, quote } from "../log.js";
import { ATTEMPT_MAX_MS, isDefinite, showsNoGrant } from "../service.js";
import { sleep } from "../timers.js";
import { type CallLimits, withRoomForRetry } from "./transport.js";

/** Bounds the memory that a long outage takes. Further grants are left to their TTL. */
export const LEFTOVERS_MAX = 10_000;
/**
 * The pause doubles with each failure. Its maximum is short, so that the retries resume soon after
 * an outage.
 */
const PAUSE_FIRST_MS = 50;
const PAUSE_MAX_MS = 2000;

export interface Leftover {
  readonly resource: string;
  /** Makes one try, which is safe to repeat. */
  free(limits: CallLimits): Promise<unknown>;
}

export class Leftovers {
  readonly #log: Logger;
  /** An entry stays at the front while it is tried. */
  readonly #queue: Leftover[] = [];
  readonly #stop = new AbortController();
  /** The running `#retryAll`. It is undefined while the queue is empty. */
  #loop: Promise<void> | undefined;
  #refusals = 0;

  constructor(log: Logger) {
    this.#log = log;
  }

  /**
   * How many leftovers the service has refused for good, so that their locks are left to expire.
   */
  get refusals(): number {
    return this.#refusals;
  }

  /**
   * Queues the leftover, and returns false if the queue is full or stopped. It logs nothing,
   * because the caller warns of the failure in either case.
   */
  add(leftover: Leftover): boolean {
    if (this.#stop.signal.aborted || this.#queue.length >= LEFTOVERS_MAX) return false;
    this.#queue.push(leftover);
    this.#loop ??= withoutCaller(() => this.#retryAll());
    return true;
  }

  /** Waits until the queue is empty, or until the loop has ended after `stop`. */
  async drain(): Promise<void> {
    await this.#loop;
  }

  /** Leaves the remaining grants to their TTLs. */
  stop(): void {
    const count = this.#queue.length;
    if (count > 0) {
      this.#log.warn(`the shutdown leaves locks to their TTL; releases still failing: ${count}`);
    }
    this.#stop.abort();
  }

  async #retryAll(): Promise<void> {
    // The loop begins with a pause, because the first entry has only just failed. The pause does
    // not keep the process alive, so a process that is about to end opens no further connection.
    let failures = 1;
    while (this.#queue.length > 0 && !this.#stop.signal.aborted) {
      if (failures > 0) await this.#pauseAfter(failures);
      const isSettled = await this.#settle(this.#queue[0]!);
      const leftover = this.#queue.shift()!;
      if (!isSettled) this.#queue.push(leftover);
      failures = isSettled ? 0 : failures + 1;
    }
    this.#loop = undefined;
  }

  #pauseAfter(failures: number): Promise<void> {
    const pauseMs = Math.min(PAUSE_FIRST_MS * 2 ** (failures - 1), PAUSE_MAX_MS);
    return sleep((pauseMs * (1 + Math.random())) / 2, undefined, { isBackground: true });
  }

  /** Makes one try, and returns whether Leasehold has given a final answer. */
  async #settle({ resource, free }: Leftover): Promise<boolean> {
    const { signal } = this.#stop;
    try {
      await free({ ...withRoomForRetry(ATTEMPT_MAX_MS), signal, isBackground: true });
    } catch (error) {
      if (signal.aborted || !isDefinite(error)) {
        this.#log.debug(`cannot free the lock ${quote(resource)} yet: ${messageOf(error)}`);
        return false;
      }
      if (!showsNoGrant(error)) {
        this.#refusals += 1;
        this.#log.info(`the lock ${quote(resource)} is left to its TTL: ${messageOf(error)}`);
      }
    }
    return true;
  }
}
