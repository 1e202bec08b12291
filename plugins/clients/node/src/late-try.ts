// Keeps a scheduled job from running again because its try was delayed.
//
// An outage on one machine can hold up a try until another machine has run the job, and has kept
// the lock for its time. The lock is free then, so only the history can tell.

import { steadyNow } from "./clock.js";
import { ignoreLoss } from "./errors.js";
import type { Guard } from "./guard.js";
import type { LockOptions } from "./options.js";

/** @internal A try that took less has met no outage, and is spared the read. */
export const LATE_AFTER_MS = 1000;

/** @internal One try for the lock of a job. Its delay counts from the moment that it is made. */
export class JobTry {
  readonly #options: LockOptions;
  readonly #atLeastMs: number;
  readonly #began = steadyNow();

  constructor(options: LockOptions, atLeastMs: number) {
    this.#options = options;
    this.#atLeastMs = atLeastMs;
  }

  /** Returns whether the job may run. If not, or if that is unknown, it frees the lock. */
  async confirm(guard: Guard, readGapMs: () => Promise<number>): Promise<boolean> {
    const delayMs = steadyNow() - this.#began;
    const { waitMs, shared, permits, signal } = this.#options;
    const isExclusiveTry = !waitMs && !shared && !permits;
    if (delayMs < LATE_AFTER_MS || this.#atLeastMs === 0 || !isExclusiveTry) return true;
    try {
      const gapMs = await readGapMs();
      if (gapMs >= this.#atLeastMs + delayMs) {
        // A task that starts with an aborted signal would never get its event.
        guard.check();
        return true;
      }
    } catch (error) {
      const releasing = guard.release().catch(ignoreLoss);
      // An abort returns at once.
      if (!signal?.aborted) await releasing;
      throw error;
    }
    await guard.release().catch(ignoreLoss);
    return false;
  }
}
