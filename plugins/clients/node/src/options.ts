// The options of the client and of its calls, with their defaults and checks.
//
// The README promises a RangeError for every wrong resource name or duration, even if the value has
// the wrong type.

import type { SecureContextOptions } from "node:tls";
import { inspect } from "node:util";
import { now } from "./clock.js";
import type { Guard } from "./guard.js";
import { type Logger, quote } from "./log.js";
import type { Job, LockRequest } from "./service.js";

/** The servers, the credential and the CA file come from the LEASEHOLD_* variables if left out. */
export interface ClientOptions {
  /** The URLs of all nodes, or of one address in front of them. */
  servers?: string | readonly string[];
  /** The name that others see as the holder of a lock. HOST/PID by default. */
  clientId?: string;
  credential?: string;
  /** A file with the credential. It is read again every few seconds. */
  credentialFile?: string;
  caFile?: string;
  /** Further TLS settings, such as a client certificate. */
  tls?: SecureContextOptions;
  /** Limits a call with its retries, beyond its wait for the lock. 15 s by default. */
  timeoutMs?: number;
  /** `http://[user:password@]host:port`. Variables such as HTTP_PROXY are ignored. */
  proxy?: string;
  /** Headers for every request to the servers, such as the key for an identity proxy. */
  headers?: Readonly<Record<string, string>>;
  /**
   * Whether concurrent acquires and releases share requests. By default they do, unless a tracer
   * is active, because a shared request belongs to no caller's trace.
   */
  combine?: boolean;
  /** Without a logger, the client logs only under NODE_DEBUG=leasehold. */
  logger?: Logger;
}

export interface LockOptions {
  /** Others get the lock this long after this process has died. 10 s by default. */
  ttlMs?: number;
  /** How long to wait in the lock's queue. 0 by default. */
  waitMs?: number;
  /** Lets other shared holders have the lock too. Its token cannot be used to fence writes. */
  shared?: boolean;
  /** Makes the lock a semaphore for 1 to 1024 holders, each with a `slot`. It implies `shared`. */
  permits?: number;
  /** The lock is lost after this time, and freed a second later even if its work hangs. */
  maxHoldMs?: number;
  /**
   * The longest hold that is still of use, from 50 ms to 1 h. Take half of your shortest time
   * limit. While most holders with this target take longer, the service sheds the surplus requests.
   * It never ends a hold. By default, the domain's target applies.
   */
  holdTargetMs?: number;
  /** Fails at once if the service predicts that the wait would time out. */
  shedEarly?: boolean;
  metadata?: Readonly<Record<string, string>>;
  /** Ends the wait. It has no effect on a held lock. */
  signal?: AbortSignal;
  /** The locks that the caller keeps while it waits, so that a deadlock fails at once. */
  holding?: readonly Guard[];
}

export interface PermitOptions extends LockOptions {
  permits: number;
}

/** `runIfFree` runs a scheduled job if it has any of the four options that this type adds. */
export interface JobOptions extends LockOptions {
  /** The least time from the start of this run to the start of another. 0 by default. */
  atLeastMs?: number;
  /** The period that the run is for, such as "2027-01-08", in 1 to 64 bytes. Each runs once. */
  period?: string;
  /** Lets the run repeat one that has failed or was lost. The work must be safe to repeat. */
  untilSuccess?: boolean;
  /** The job is overdue if no run that began within this time has succeeded. */
  alertAfterMs?: number;
}

/** The key under which `runIfFree` hands its job to `acquire`, which has no such public option. */
const JOB = Symbol("job");
type OwnOptions = LockOptions & { [JOB]?: Job };

export interface LeadOptions {
  /** The next instance leads this long after this process has died. 10 s by default. */
  ttlMs?: number;
  /** What `leader` tells others, such as this instance's address. */
  metadata?: Readonly<Record<string, string>>;
  /** Ends the wait, or stops the task. */
  signal?: AbortSignal;
}

export interface CloseOptions {
  /** How long the work under the locks may take to end. 5 s by default. */
  timeoutMs?: number;
}

const CLIENT_OPTIONS: (keyof ClientOptions)[] = [
  "servers",
  "clientId",
  "credential",
  "credentialFile",
  "caFile",
  "tls",
  "timeoutMs",
  "proxy",
  "headers",
  "combine",
  "logger",
];
const LOCK_OPTIONS: (keyof LockOptions)[] = [
  "ttlMs",
  "waitMs",
  "shared",
  "permits",
  "maxHoldMs",
  "holdTargetMs",
  "shedEarly",
  "metadata",
  "signal",
  "holding",
];
const JOB_OPTIONS: (keyof JobOptions)[] = ["atLeastMs", "period", "untilSuccess", "alertAfterMs"];

const DEFAULT_TTL_MS = 10_000;
const DEFAULT_TIMEOUT_MS = 15_000;
/** Half of the time that Docker leaves between SIGTERM and SIGKILL. */
const DEFAULT_CLOSE_MS = 5000;
/** The service's limits on `holding` and `permits`. */
const HOLDING_MAX = 256;
const PERMITS_MAX = 1024;
/**
 * The most locks of `acquireAll`, as in all client libraries. The limit is low because each lock is
 * held, and of no use to anybody, while the call waits for the later locks.
 */
const RESOURCES_MAX = 16;

/** @internal */
export function checkClientOptions(options: ClientOptions): void {
  refuseUnknown(options, CLIENT_OPTIONS);
  const { logger, combine } = options;
  if (combine !== undefined && typeof combine !== "boolean") {
    throw new TypeError(`combine is ${inspect(combine)}, and must be true or false`);
  }
  const methods = [logger?.debug, logger?.info, logger?.warn];
  if (logger !== undefined && methods.some((method) => typeof method !== "function")) {
    throw new TypeError("logger needs the methods debug, info and warn, as console has them");
  }
}

/** @internal */
export function callTimeoutMs(options: ClientOptions): number {
  return duration("timeoutMs", options.timeoutMs ?? DEFAULT_TIMEOUT_MS, 1);
}

/** @internal */
export function closeTimeoutMs(options: CloseOptions): number {
  if (typeof options !== "object") {
    throw new TypeError(`write close({ timeoutMs }), not close(${inspect(options)})`);
  }
  refuseUnknown(options, ["timeoutMs"]);
  return duration("timeoutMs", options.timeoutMs ?? DEFAULT_CLOSE_MS);
}

/** @internal */
export function lockRequest(resource: string, options: OwnOptions): LockRequest {
  refuseUnknown(options, LOCK_OPTIONS);
  const { ttlMs = DEFAULT_TTL_MS, waitMs = 0, maxHoldMs = Infinity, holding = [] } = options;
  checkResource(resource);
  const { holdTargetMs } = options;
  const permits = checkedPermits(options);
  if (maxHoldMs === 0) throw new RangeError("maxHoldMs is 0; leave it out for no limit");
  return {
    resource,
    mode: options.shared || permits ? "shared" : "exclusive",
    permits,
    ttlMs: Math.round(duration("ttlMs", ttlMs)),
    waitMs: duration("waitMs", waitMs),
    maxHoldMs: duration("maxHoldMs", maxHoldMs),
    holdTargetMs: holdTargetMs === undefined ? undefined : wholeMs("holdTargetMs", holdTargetMs),
    shedEarly: Boolean(options.shedEarly),
    metadata: options.metadata,
    holding: heldGuards(holding),
    job: options[JOB],
  };
}

/** @internal The options with which `runIfFree` calls `acquire`. A job's run is due now. */
export function acquireOptions(options: JobOptions): OwnOptions {
  refuseUnknown(options, [...LOCK_OPTIONS, ...JOB_OPTIONS]);
  const { atLeastMs = 0, period, untilSuccess, alertAfterMs, ...lock } = options;
  if (atLeastMs === 0 && period === undefined && !untilSuccess && alertAfterMs === undefined) {
    return lock;
  }
  if (lock.waitMs || lock.shared || lock.permits) {
    throw new RangeError(
      `${JOB_OPTIONS.join(", ")} cannot be combined with waitMs, shared or permits: ` +
        "to keep such a lock for a minimum time, sleep inside the lock",
    );
  }
  // JSON would turn a Date into a text that differs on each machine, and all of them would run.
  if (period !== undefined && typeof period !== "string") {
    throw new RangeError(`period is ${inspect(period)}, and must be a string`);
  }
  const job = {
    due_at: new Date(now().wall).toISOString(),
    at_least_ms: wholeMs("atLeastMs", atLeastMs),
    period,
    until_success: untilSuccess ? true : undefined,
    alert_after_ms: alertAfterMs === undefined ? undefined : wholeMs("alertAfterMs", alertAfterMs),
  };
  // A job cannot wait, so it would miss its run if a hold target shed it.
  return { ...lock, holdTargetMs: undefined, [JOB]: job };
}

/** @internal */
export function checkResource(resource: string): void {
  // Half of a surrogate pair has no form in UTF-8.
  if (typeof resource !== "string" || resource === "" || /\p{Surrogate}/u.test(resource)) {
    throw new RangeError(`resource is ${inspect(resource)}, and must be the name of a lock`);
  }
}

/** @internal */
export function checkTask(task: unknown, usage: string): void {
  if (typeof task !== "function") throw new TypeError(`task is not a function: call ${usage}`);
}

/** @internal */
export function checkToken(token: number): void {
  if (!Number.isSafeInteger(token) || token < 1) {
    throw new RangeError(`token is ${inspect(token)}, and must be a whole number of at least 1`);
  }
}

/** @internal Checks a call for several locks, and returns their names in the order to take them. */
export function sortedResources(resources: readonly string[], options: LockOptions): string[] {
  if (!Array.isArray(resources)) {
    throw new RangeError(`resources is ${inspect(resources)}, and must be an array of names`);
  }
  const names = [...new Set<string>(resources)];
  if (names.length === 0 || names.length > RESOURCES_MAX) {
    throw new RangeError(
      `a request for several locks must name 1 to ${RESOURCES_MAX} different resources, ` +
        `not ${names.length}`,
    );
  }
  for (const name of names) checkResource(name);
  const { permits, holding } = lockRequest(names[0]!, options);
  if (permits) {
    throw new RangeError(`permits is ${permits}, but a request for several locks takes no permits`);
  }
  const room = HOLDING_MAX - (names.length - 1);
  if (holding.length > room) {
    throw new RangeError(
      `holding has ${holding.length} guards; with ${names.length} resources the limit is ${room}`,
    );
  }
  // All clients must take locks in the same order, that of the UTF-8 bytes. JavaScript's default
  // order is that of UTF-16, which could deadlock with clients in other languages.
  return names.toSorted((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
}

function checkedPermits({ permits, shared }: LockOptions): number | undefined {
  if (permits === undefined) return undefined;
  if (!Number.isInteger(permits) || permits < 1 || permits > PERMITS_MAX) {
    const allowed = `a whole number from 1 to ${PERMITS_MAX}`;
    throw new RangeError(`permits is ${inspect(permits)}, and must be ${allowed}`);
  }
  if (shared === false) {
    throw new RangeError(
      `permits is ${permits}, which makes the lock a semaphore, so shared cannot be false`,
    );
  }
  return permits;
}

function heldGuards(holding: readonly Guard[]): Guard[] {
  const isGuard = (it?: Guard) => typeof it?.token === "number" && it.headers !== undefined;
  if (!Array.isArray(holding) || !holding.every(isGuard)) {
    throw new TypeError(`holding is ${inspect(holding, { depth: 0 })}, not an array of guards`);
  }
  const held = holding.filter((guard: Guard) => guard.state !== "lost");
  if (held.length > HOLDING_MAX) {
    throw new RangeError(`holding has ${held.length} guards, and the limit is ${HOLDING_MAX}`);
  }
  return held;
}

/** A duration for JSON, which has no Infinity, and for the service, which takes no fraction. */
function wholeMs(name: string, value: unknown): number {
  return Math.min(Math.ceil(duration(name, value)), Number.MAX_SAFE_INTEGER);
}

function duration(name: string, value: unknown, minMs = 0): number {
  if (typeof value === "number" && value >= minMs) return value;
  throw new RangeError(`${name} is ${inspect(value)}, and must be a number of at least ${minMs}`);
}

/**
 * @internal Throws for an unknown option. Otherwise `ttl` for `ttlMs` would silently give the
 * default.
 */
export function refuseUnknown(options: object, known: readonly string[]): void {
  const unknown = Object.keys(options).find((key) => !known.includes(key));
  if (unknown) {
    throw new RangeError(`the option ${quote(unknown)} is unknown: use ${known.join(", ")}`);
  }
}
