// Locks with fencing tokens from a Leasehold service.

/// <reference lib="esnext.disposable" preserve="true" />

export { Client } from "./client.js";
export type { Leader } from "./election.js";
export {
  Denied,
  LeaseholdError,
  LockLost,
  NotAcquired,
  type Problem,
  Unavailable,
} from "./errors.js";
export type { Failable, Guard, Permit } from "./guard.js";
export type { Logger } from "./log.js";
export type {
  ClientOptions,
  CloseOptions,
  JobOptions,
  LeadOptions,
  LockOptions,
  PermitOptions,
} from "./options.js";
export type { Guards } from "./several.js";
export { isStaleToken } from "./stale.js";
