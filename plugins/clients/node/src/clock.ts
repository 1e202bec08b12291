// The clock that validity is counted on. Times are in milliseconds.

import { uptime } from "node:os";

export interface Instant {
  readonly steady: number;
  /** It runs through a suspend, but in steps of 10 ms on Linux. */
  readonly boot: number;
  /** A step of it may be the only trace of a paused machine. */
  readonly wall: number;
}

/** Elsewhere the uptime may have steps of a second. */
const boot = process.platform === "linux" ? () => uptime() * 1000 : () => 0;

export const now = (): Instant => ({ steady: performance.now(), boot: boot(), wall: Date.now() });

export const since = (earlier: Instant, at: Instant): number =>
  Math.max(at.steady - earlier.steady, at.boot - earlier.boot, at.wall - earlier.wall);
