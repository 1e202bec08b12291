// Locks with fencing tokens from a Leasehold service.

/// <reference lib="esnext.disposable" preserve="true" />

export { Client, type ClientOptions, type LockOptions } from "./client.js";
export { Denied, LeaseholdError, LockLost, NotAcquired, type Problem, Unavailable } from "./errors.js";
export type { Guard } from "./guard.js";
