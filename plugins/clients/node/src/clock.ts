// The clocks that measure how much of a lock's validity has passed. Times are in milliseconds.
//
// No single clock is safe for that. The steady (monotonic) clock may stand still while the machine
// is suspended, and the wall clock can be set back. So an `Instant` has a reading of each clock,
// and the clock that has run furthest decides.

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import { runInNewContext } from "node:vm";

export interface Instant {
  readonly steady: number;
  /**
   * The machine's uptime, which runs through a suspend. It has steps of 10 ms, and is 0 except on
   * Linux.
   */
  readonly boot: number;
  /** A step forward of the wall clock may be the only sign that a virtual machine was paused. */
  readonly wall: number;
}

// An application's test may have faked the clocks before this module loads. A clock that stands
// still would keep an expired lock valid, and one that jumps would lose a valid lock. Fake-timer
// libraries replace the global `Date` and the object `performance`, but not that object's class or
// the `Date` of a new context, so the clocks are taken from there.
export const steadyNow: () => number = Object.getPrototypeOf(performance).now.bind(performance);
const wallNow: () => number = runInNewContext("Date.now");

/** The uptime is used only on Linux, because on other systems it may have steps of a second. */
const bootNow = process.platform === "linux" ? () => uptime() * 1000 : () => 0;

/**
 * If two clocks disagree about a span by more than this, the wall clock has jumped or the machine
 * was suspended. Their coarse steps alone cause smaller differences.
 */
export const JUMP_MIN_MS = 20;

/** Reading the uptime opens a file, so the steady clock carries a reading on for one step. */
const BOOT_REUSE_MS = 10;
let lastReading: Instant = { steady: -Infinity, boot: 0, wall: 0 };

export function now(): Instant {
  const steady = steadyNow();
  const wall = wallNow();
  const ageMs = steady - lastReading.steady;
  // A suspend moves the wall clock further than the steady clock, so a reading from before a
  // suspend is never reused. The wall clock has steps of 1 ms.
  if (ageMs < BOOT_REUSE_MS && Math.abs(wall - lastReading.wall - ageMs) < 1) {
    return { steady, boot: lastReading.boot + ageMs, wall };
  }
  lastReading = { steady, boot: bootNow(), wall };
  return lastReading;
}

/** The most time that any clock has counted, so that no faulty clock can lengthen a validity. */
export function since(earlier: Instant, at: Instant): number {
  return Math.max(at.steady - earlier.steady, at.boot - earlier.boot, at.wall - earlier.wall);
}
