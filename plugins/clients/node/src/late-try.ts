// Keeps a scheduled job from running twice because its acquire (its "try") was delayed.
//
// Several machines call `runIfFree` at about the same time. The winner keeps the lock for
// `atLeastMs`, so that the others find it held. But an outage can delay one machine's acquire until
// that time is over. The acquire then succeeds, and only the lock's history shows that the job has
// already run.

import { ignoreLoss } from "./errors.js";
import type { Guard } from "./guard.js";
import type { LockOptions } from "./options.js";

/** @internal An acquire that took less has met no outage, so the history is not read for it. */
export const LATE_AFTER_MS = 1000;

/**
 * @internal Returns whether the job may run, after an acquire that has taken `delayMs`. It may not
 * if the previous grant began during the acquire, or less than `atLeastMs` before it. `readGapMs`
 * returns the time from the previous grant to this one. If the job may not run, or the read fails,
 * this releases the lock.
 */
export async function confirmTry(
  guard: Guard,
  { waitMs, shared, permits, signal, atLeastMs }: LockOptions & { atLeastMs: number },
  delayMs: number,
  readGapMs: () => Promise<number>,
): Promise<boolean> {
  // A caller that waits for the lock, or shares it, accepts a run after or beside another.
  const isExclusiveTry = !waitMs && !shared && !permits;
  if (delayMs < LATE_AFTER_MS || atLeastMs === 0 || !isExclusiveTry) return true;
  try {
    if ((await readGapMs()) >= atLeastMs + delayMs) {
      // The lock may have been lost during the read. The task would then start with a signal that
      // has aborted, and would wait in vain for the abort event.
      guard.check();
      return true;
    }
  } catch (error) {
    const releasing = guard.release().catch(ignoreLoss);
    // A caller that has aborted does not wait for the release.
    if (!signal?.aborted) await releasing;
    throw error;
  }
  await guard.release().catch(ignoreLoss);
  return false;
}
