// Keeps a scheduled job from running again because its try was delayed.
//
// An outage on one machine can hold up a try until another machine has run the job, and has kept
// the lock for its time. The lock is free then, so only the history can tell.

import { ignoreLoss } from "./errors.js";
import type { Guard } from "./guard.js";
import type { LockOptions } from "./options.js";

/** @internal A try that took less has met no outage, and is spared the read. */
export const LATE_AFTER_MS = 1000;

/**
 * @internal Returns whether a job may run whose try has taken `delayMs`. If not, or if that is
 * unknown, it frees the lock.
 */
export async function confirmTry(
  guard: Guard,
  { waitMs, shared, permits, signal, atLeastMs }: LockOptions & { atLeastMs: number },
  delayMs: number,
  readGapMs: () => Promise<number>,
): Promise<boolean> {
  const isExclusiveTry = !waitMs && !shared && !permits;
  if (delayMs < LATE_AFTER_MS || atLeastMs === 0 || !isExclusiveTry) return true;
  try {
    if ((await readGapMs()) >= atLeastMs + delayMs) {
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
