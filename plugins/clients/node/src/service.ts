// `Service` is what the client needs of the lock service. http/service.ts implements it over HTTP,
// and memory.ts in memory, for tests. This file also says what the service's error codes mean for a
// retry and for a grant.
//
// A call is one thing that the client wants, such as an acquire, and consists of attempts. A batch
// is one request that carries several operations. Two parts of the client send batches: the keeper,
// which renews the held locks, and the combiner, which gathers concurrent acquires and releases. A
// withdrawal undoes a failed acquire that the service may have queued or granted all the same.

import type { Instant } from "./clock.js";
import { LeaseholdError, NotAcquired, type Problem, Unavailable } from "./errors.js";
import type { Guard } from "./guard.js";

/** The longest timeout of an attempt. A working node answers sooner, even during an election. */
export const ATTEMPT_MAX_MS = 5000;
/** Bounds the open requests of the keeper, and separately those of the combiner. */
export const CONNECTIONS_MAX = 64;
/**
 * After a gateway has refused a batch, the keeper keeps its batches small for this long, and the
 * combiner sends none.
 */
export const PAUSE_MAX_MS = 600_000;

export type Mode = "exclusive" | "shared";

export interface LockRequest {
  readonly resource: string;
  readonly mode: Mode;
  readonly permits: number | undefined;
  readonly ttlMs: number;
  readonly waitMs: number;
  readonly maxHoldMs: number;
  readonly holdTargetMs: number | undefined;
  readonly shedEarly: boolean;
  readonly metadata: Readonly<Record<string, string>> | undefined;
  readonly holding: readonly Guard[];
  readonly job: Job | undefined;
}

/** The run of a scheduled job that an acquire is for, as the service spells it. */
export interface Job {
  /** By the caller's clock. Every attempt must have the same value. */
  readonly due_at: string;
  readonly at_least_ms: number;
  readonly period?: string;
  readonly until_success?: boolean;
  readonly alert_after_ms?: number;
}

export interface GrantId {
  readonly resource: string;
  readonly token: number;
}

/** The time for which the client may rely on a grant: `ms`, counted from `from`. */
export interface Validity {
  /** A moment before the request was sent. */
  readonly from: Instant;
  readonly ms: number;
}

export interface Grant extends GrantId {
  readonly mode: Mode;
  readonly ttlMs: number;
  readonly validity: Validity;
  readonly slot?: number;
  /** Set if the grant is the run of a job. After `withdraw`, the service counts it as no run. */
  readonly run?: { withdraw(): void };
}

/** What a release says about the work under its lock. */
export interface Report {
  readonly hasFailed: boolean;
  /** Whether the grant is the run of a job. */
  readonly isRun: boolean;
  /** Whether the task has released the run itself, and so before its result is known. */
  readonly waivesAtLeast: boolean;
}

/** A grant as a reader of its lock sees it. */
export interface Holder {
  readonly clientId: string;
  readonly token: number;
  readonly mode: Mode;
  readonly metadata: Readonly<Record<string, string>>;
}

export interface Operation extends GrantId {
  readonly op: "renew";
}

/** How one operation of the keeper has ended. */
export type Outcome =
  | { readonly kind: "renewed"; readonly validity: Validity }
  /** The operation's batch was refused as a whole, which says nothing about the grant. */
  | { readonly kind: "refused" }
  /** The problem has a code only if it is Leasehold's answer. */
  | { readonly kind: "failed"; readonly problem: Problem; readonly cause?: unknown };

/**
 * The limits of an attempt by the keeper. Such an attempt stays open after its timeout, because a
 * late answer still renews the locks.
 */
export interface AttemptLimits<Failure> {
  readonly timeoutMs: number;
  /** The time after which an answer is of no use. The service is told of this limit. */
  readonly usefulMs: number;
  /** Aborts the attempt. The timeout does not. */
  readonly signal: AbortSignal;
  /** Called at the timeout, at most once. */
  onOverdue(failure: Failure): void;
}

export interface Service {
  readonly clientId: string;
  /** The limit of a call with its retries. */
  readonly timeoutMs: number;
  /** Reads the clocks on which this service's validities are counted. */
  now(): Instant;
  acquire(request: LockRequest, signal: AbortSignal): Promise<Grant>;
  release(grant: Grant, report: Report): Promise<void>;
  /**
   * Releases a grant of any client, with retries for `timeoutMs`. Returns false if the grant was
   * released before.
   */
  releaseByToken(grant: GrantId, signal: AbortSignal): Promise<boolean>;
  holders(resource: string, signal: AbortSignal): Promise<Holder[]>;
  /** Makes one attempt for the keeper, and returns an outcome for each operation. */
  attempt(operations: readonly Operation[], limits: AttemptLimits<Outcome[]>): Promise<Outcome[]>;
  /** Retries a failed release in the background. Returns false if it cannot take one more. */
  repeatRelease?(grant: GrantId, report: Report): boolean;
  /**
   * Waits for the withdrawals of failed acquires and for all background retries, and returns
   * whether they have succeeded. Releases may add further retries until `releasing` has settled.
   */
  finishCleanUps?(releasing: Promise<unknown>): Promise<boolean>;
  /** Ends the background retries, and closes the idle connections. */
  close?(): void;
}

/** The TTL is outside the range that the service allows. */
export class TtlRefused extends RangeError {
  /** `given` names the option behind the TTL, and `allowed` is like "500 to 86400000". */
  constructor(
    given: string,
    readonly allowed: string,
  ) {
    super(`${given}, but the service allows a TTL of ${allowed} ms`);
  }
}

/**
 * The Unavailable errors that point to a wrong setting: until they were thrown, every attempt of
 * the client had failed for a reason such as a bad certificate. Leader elections and withdrawals do
 * not retry after such an error.
 */
export const lastingErrors = new WeakSet<Error>();

export function saysGrantHasEnded({ code = "" }: Problem): boolean {
  return ["grant_ended", "lease_ended", "not_holder", "not_found"].includes(code);
}

export function saysNotFree({ code }: Problem): boolean {
  return code === "held" || code === "wait_timeout";
}

/**
 * Whether a policy (a program that the service runs on requests) has crashed or exceeded a limit on
 * this very request, or has blocked the caller for such failures. The request is not retried,
 * because repeated failures would get the caller blocked.
 */
export function saysPolicyHasFailed({ reason = "" }: Problem): boolean {
  return ["trap", "cpu", "memory", "stack", "bad_value", "held_back"].includes(reason);
}

/** Whether the error is a final answer from Leasehold, which a retry would get too. */
export function isDefinite(error: unknown): boolean {
  if (error instanceof Unavailable) {
    return saysGrantHasEnded(error.problem) || saysPolicyHasFailed(error.problem);
  }
  return !(error instanceof NotAcquired && error.code === "shed");
}

/**
 * Whether the error of a release, or of the repeated acquire in a withdrawal, shows that the client
 * has no grant left to free.
 */
export function showsNoGrant(error: unknown): boolean {
  if (!(error instanceof LeaseholdError)) return false;
  return saysGrantHasEnded(error.problem) || saysNotFree(error.problem);
}

export function detailOf(problem: Problem): string {
  return problem.detail ?? `${problem.code}`;
}
