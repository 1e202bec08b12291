// Runs background work outside the async context of the caller that happens to start it.
//
// Timers and promises inherit the AsyncLocalStorage of the code that creates them, and tracers keep
// the current trace there. Renewals and batches serve many callers, and must not appear in the
// trace of one of them.

import { AsyncResource } from "node:async_hooks";

/** The context in which this module was loaded. Node.js cannot make an empty one. */
const nobody = new AsyncResource("LeaseholdBackground");

/** The timers and promises that the function starts inherit no caller's AsyncLocalStorage. */
export function withoutCaller<T>(start: () => T): T {
  return nobody.runInAsyncScope(start);
}
