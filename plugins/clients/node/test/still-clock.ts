// Stops the steady clock, which then moves only when a test says so. Timers still run.
//
// The client takes its clock at load, so this must be imported before it.

import { performance } from "node:perf_hooks";

let nowMs = 1;
Object.getPrototypeOf(performance).now = () => nowMs;

export function advanceClock(ms: number): void {
  nowMs += ms;
}
