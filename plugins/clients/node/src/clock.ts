// The clocks that validity is counted on. Times are in milliseconds.

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";

export interface Instant {
  readonly steady: number;
  /** It runs through a suspend, but in steps of 10 ms on Linux. */
  readonly boot: number;
  /** A step of it may be the only trace of a paused machine. */
  readonly wall: number;
}

// These are taken at load, so that a test's fake timers do not replace them later.
export const steadyNow: () => number = performance.now.bind(performance);
const wallNow = Date.now;

/** Elsewhere the uptime may have steps of a second. */
const bootNow = process.platform === "linux" ? () => uptime() * 1000 : () => 0;

export function now(): Instant {
  return { steady: steadyNow(), boot: bootNow(), wall: wallNow() };
}

/** The clock that has run furthest counts, so none of them can lengthen a validity. */
export function since(earlier: Instant, at: Instant): number {
  return Math.max(at.steady - earlier.steady, at.boot - earlier.boot, at.wall - earlier.wall);
}
