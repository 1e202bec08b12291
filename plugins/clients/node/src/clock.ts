// The clocks that validity is counted on. Times are in milliseconds.

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import { runInNewContext } from "node:vm";

export interface Instant {
  readonly steady: number;
  /** It runs through a suspend, but in steps of 10 ms on Linux. */
  readonly boot: number;
  /** A step of it may be the only trace of a paused machine. */
  readonly wall: number;
}

// A test may have faked the clocks before this module loads. A clock that stands still would keep
// an expired lock valid, and one that jumps would lose a valid lock. The tools replace the global
// `Date` and the object `performance`, but not that object's class or the `Date` of a new context.
export const steadyNow: () => number = Object.getPrototypeOf(performance).now.bind(performance);
const wallNow: () => number = runInNewContext("Date.now");

/** Elsewhere the uptime may have steps of a second. */
const bootNow = process.platform === "linux" ? () => uptime() * 1000 : () => 0;

/** The clocks' steps make them differ by less. A larger difference is a jump or a suspend. */
export const JUMP_MIN_MS = 20;

/** Reading the uptime opens a file. A reading serves for this long, a tenth of its own step. */
const BOOT_REUSE_MS = 1;
let lastReading: Instant | undefined;

export function now(): Instant {
  const steady = steadyNow();
  const wall = wallNow();
  // A suspend moves the wall clock, and so forces a new reading.
  if (lastReading?.wall === wall && steady - lastReading.steady < BOOT_REUSE_MS) {
    return { steady, boot: lastReading.boot, wall };
  }
  lastReading = { steady, boot: bootNow(), wall };
  return lastReading;
}

/** The clock that has run furthest counts, so none of them can lengthen a validity. */
export function since(earlier: Instant, at: Instant): number {
  return Math.max(at.steady - earlier.steady, at.boot - earlier.boot, at.wall - earlier.wall);
}
