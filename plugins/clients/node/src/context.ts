// Keeps the work that callers share out of the trace of any one of them.

import { AsyncResource } from "node:async_hooks";

/** Node.js cannot make an empty context, and that in which modules load comes closest. */
const nobody = new AsyncResource("LeaseholdBackground");

/** The timers and promises that the function starts inherit no caller's AsyncLocalStorage. */
export function withoutCaller<T>(start: () => T): T {
  return nobody.runInAsyncScope(start);
}
