// What the client needs of the lock service. One implementation speaks HTTP, and one is the fake.

import type { Instant } from "./clock.js";
import { LeaseholdError, NotAcquired, type Problem, Unavailable } from "./errors.js";
import type { Guard } from "./guard.js";

/** A node that works answers sooner, even through an election. */
export const ATTEMPT_MAX_MS = 5000;
/** The keeper and the combiner each keep at most so many requests open. */
export const CONNECTIONS_MAX = 64;
/** So long after a refused batch, the keeper and the combiner try again. */
export const PAUSE_MAX_MS = 600_000;

export type Mode = "exclusive" | "shared";

export interface LockRequest {
  readonly resource: string;
  readonly mode: Mode;
  readonly permits: number | undefined;
  readonly ttlMs: number;
  readonly waitMs: number;
  readonly maxHoldMs: number;
  readonly shedEarly: boolean;
  readonly metadata: Readonly<Record<string, string>> | undefined;
  readonly holding: readonly Guard[];
}

export interface GrantId {
  readonly resource: string;
  readonly token: number;
}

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
}

/** A grant as a reader of its lock sees it. */
export interface Holder {
  readonly clientId: string;
  readonly token: number;
  readonly mode: Mode;
  readonly metadata: Readonly<Record<string, string>>;
}

export interface Operation extends GrantId {
  readonly op: "renew" | "release";
}

export type Outcome =
  | { readonly kind: "renewed"; readonly validity: Validity }
  | { readonly kind: "released" }
  /** Its batch was refused as a whole, which says nothing about the grant. */
  | { readonly kind: "refused" }
  /** The problem has a code only if it is Leasehold's answer. */
  | { readonly kind: "failed"; readonly problem: Problem; readonly cause?: unknown };

/** The limits of an attempt that runs on after its time-out. */
export interface AttemptLimits<Failure> {
  readonly timeoutMs: number;
  /** How long its answer can be of use at most. The service is told so. */
  readonly usefulMs: number;
  /** Only this ends an attempt that gets no answer. */
  readonly signal: AbortSignal;
  /** Called at the time-out, at most once. */
  onOverdue(failure: Failure): void;
}

export interface Service {
  readonly clientId: string;
  /** The limit of a call with its retries. */
  readonly timeoutMs: number;
  /** The clock of its validities. */
  now(): Instant;
  acquire(request: LockRequest, signal: AbortSignal): Promise<Grant>;
  release(grant: Grant): Promise<void>;
  /** Takes the time of a whole call, and returns false if the grant was released before. */
  releaseByToken(grant: GrantId, signal: AbortSignal): Promise<boolean>;
  holders(resource: string, signal: AbortSignal): Promise<Holder[]>;
  /**
   * The time between a grant and the one before it, by the service's clock. It is infinite for the
   * first grant, and 0 if somebody else has had the lock since.
   */
  gapMs(grant: GrantId, signal: AbortSignal): Promise<number>;
  /** Makes one attempt, and returns an outcome for each operation. */
  attempt(operations: readonly Operation[], limits: AttemptLimits<Outcome[]>): Promise<Outcome[]>;
  /** Goes on with a failed release in the background. Returns false if it cannot take one more. */
  repeatRelease?(grant: GrantId): boolean;
  /**
   * Waits for the clean-ups of failed acquires and for all repeats, and returns whether they have
   * succeeded. Releases may add repeats until `releasing` is over.
   */
  finishCleanUps?(releasing: Promise<unknown>): Promise<boolean>;
  /** Ends the repeats, and closes the idle connections. */
  close?(): void;
}

/** The service's bounds exclude the TTL. */
export class TtlRefused extends RangeError {
  /** `given` names the option behind the TTL, and `allowed` is like "500 to 86400000". */
  constructor(
    given: string,
    readonly allowed: string,
  ) {
    super(`${given}, but the service allows a TTL of ${allowed} ms`);
  }
}

/** The Unavailable errors of a client that has met nothing but lasting failures. */
export const lastingErrors = new WeakSet<Error>();

export function saysGrantHasEnded({ code = "" }: Problem): boolean {
  return ["grant_ended", "lease_ended", "not_holder", "not_found"].includes(code);
}

export function saysNotFree({ code }: Problem): boolean {
  return code === "held" || code === "wait_timeout";
}

/** A policy has failed on this very request. Repeats would get the caller held back. */
export function saysPolicyHasFailed({ reason = "" }: Problem): boolean {
  return ["trap", "cpu", "memory", "stack", "bad_value", "held_back"].includes(reason);
}

/** Whether it is Leasehold's last word on a request, so that a repeat would be in vain. */
export function isDefinite(error: unknown): boolean {
  if (error instanceof Unavailable) {
    return saysGrantHasEnded(error.problem) || saysPolicyHasFailed(error.problem);
  }
  return !(error instanceof NotAcquired && error.code === "shed");
}

/** Whether the answer to a release, or to the repeat of an acquire, shows that all is freed. */
export function showsNoGrant(error: unknown): boolean {
  if (!(error instanceof LeaseholdError)) return false;
  return saysGrantHasEnded(error.problem) || saysNotFree(error.problem);
}

export function detailOf(problem: Problem): string {
  return problem.detail ?? `${problem.code}`;
}
