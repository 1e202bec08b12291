// The state machine behind a guard (the application's handle on a lock): how long a grant is valid,
// and when it is renewed.
//
// The service's answer says for how long the lock is valid. We count that time, the validity, from
// when the attempt was sent, on the clock that has run furthest. The keeper, which sends the
// renewals, reports each attempt and its outcome, and the guard asks how much of the validity is
// left. Both pass the time in, so this file reads no clock and sends nothing.
//
// The service cannot have answered before we sent, so our validity ends before the service's lease,
// however late the answer arrives. Neither a suspend nor a step of the wall clock can lengthen a
// validity. "expired" and "ended" are final, because the work may already have been told to stop.
//
// See docs/client-design.md#the-guard.

import { type Instant, JUMP_MIN_MS, since } from "./clock.js";
import type { Problem } from "./errors.js";
import { type Grant, type Outcome, saysGrantHasEnded, type Validity } from "./service.js";

/** The validity ends this much early, so that a timer that is late still reports a loss in time. */
const LEAD_MS = 50;
/** A renewal is due with this share of the TTL left, which is room for three timeouts. */
const RENEW_AT_SHARE = 2 / 3;
/** After a long wait, a new grant needs this share of its TTL left. See `isShortAfterWait`. */
const BEGIN_WITH_SHARE = 3 / 5;
/** A renewal due within this share of its TTL joins a batch: one request for several locks. */
const EARLY_SHARE = 1 / 10;
/**
 * The least gap between a successful renewal and the next, as a share of the TTL. Without it,
 * answers with little validity would cause a stream of renewals.
 */
const GAP_SHARE = 1 / 10;
/**
 * The backoff after a failure is at most this share of the TTL, and at most `BACKOFF_MAX_MS`. It is
 * short, so that a retry follows soon after the service has elected a new leader.
 */
const BACKOFF_SHARE = 1 / 20;
const BACKOFF_MAX_MS = 300;
/** With less than this share of the TTL left, an unanswered renewal is repeated on its own. */
const ALONE_BELOW_SHARE = 1 / 2;

export type RenewalState =
  /** The last answer was good, and the next renewal is scheduled. */
  | "confirmed"
  /** A renewal is on its way. */
  | "sending"
  /** The last attempt has failed, and the next is scheduled. */
  | "backoff"
  /** An operator is force-releasing the lock. It stays valid, but cannot be renewed. */
  | "draining"
  /** The validity is over, though the service may still have the grant. This is final. */
  | "expired"
  /** The service no longer has the grant, or the keeper has begun its release. It is final. */
  | "ended";

export interface Failure {
  readonly problem: Problem;
  readonly cause?: unknown;
}

/** How much of the validity is left. The result is negative once the validity is over. */
export function validityLeftMs(validity: Validity, at: Instant): number {
  return validity.ms - LEAD_MS - since(validity.from, at);
}

/**
 * Whether a long wait has left a new grant so little validity that the client should repeat the
 * acquire, which renews the grant.
 *
 * The service subtracts a margin for clock drift from the validity, and that margin grows with the
 * wait. A repeat of the acquire does not wait, so it brings the whole validity. If the request took
 * less than a TTL, the cause is a slow network, and a repeat would gain nothing.
 */
export function isShortAfterWait({ ttlMs, validity }: Grant, at: Instant): boolean {
  const hasWaited = since(validity.from, at) > ttlMs;
  return hasWaited && validityLeftMs(validity, at) < ttlMs * BEGIN_WITH_SHARE;
}

export class Renewal {
  readonly #ttlMs: number;
  #state: RenewalState = "confirmed";
  #validity: Validity;
  #failure: Failure | undefined;
  /** The next attempt is due when this much of the validity is left. */
  #dueAtLeftMs: number;
  /** The gap of `GAP_SHARE` after the last renewal ends when this much of the validity is left. */
  #leftAfterGapMs = Infinity;

  constructor(ttlMs: number, validity: Validity) {
    this.#ttlMs = ttlMs;
    this.#validity = validity;
    this.#dueAtLeftMs = ttlMs * RENEW_AT_SHARE;
  }

  get state(): RenewalState {
    return this.#state;
  }

  get isOver(): boolean {
    return this.#state === "expired" || this.#state === "ended";
  }

  /** The last failure, until a renewal succeeds. */
  get failure(): Failure | undefined {
    return this.#failure;
  }

  /** How much earlier than it is due the renewal may be sent, to join a request for other locks. */
  get earlyMs(): number {
    if (this.#state !== "confirmed") return 0;
    const afterGapMs = this.#leftAfterGapMs - this.#dueAtLeftMs;
    return afterGapMs > 0 ? Math.min(this.#ttlMs * EARLY_SHARE, afterGapMs) : 0;
  }

  remainingMs(at: Instant): number {
    return this.isOver ? 0 : Math.max(validityLeftMs(this.#validity, at), 0);
  }

  renewalDueInMs(at: Instant): number {
    const isScheduled = this.#state === "confirmed" || this.#state === "backoff";
    return isScheduled ? this.remainingMs(at) - this.#dueAtLeftMs : Infinity;
  }

  /**
   * Whether the next renewal should be a request of its own, and not part of a batch. A gateway may
   * fail every batch in a way that looks like an outage, and the lock would then be lost although a
   * single renewal would get through.
   */
  shouldGoAlone(at: Instant): boolean {
    const wasUnanswered = this.#failure !== undefined && !this.#failure.problem.code;
    return wasUnanswered && this.remainingMs(at) < this.#ttlMs * ALONE_BELOW_SHARE;
  }

  /** Whether the validity would last on if the wall clock did not count. */
  isValidOnOtherClocks(at: Instant): boolean {
    return validityLeftMs(this.#validity, { ...at, wall: -Infinity }) > JUMP_MIN_MS;
  }

  advance(at: Instant): void {
    if (!this.isOver && this.remainingMs(at) === 0) this.#state = "expired";
  }

  markSending(): void {
    if (!this.isOver) this.#state = "sending";
  }

  /** Notes that the grant is being released although its work has not ended. */
  markEnded(): void {
    this.#state = "ended";
  }

  /** Applies the outcome of an attempt. `jitter` is a random number from 0 to 1 for the backoff. */
  apply(outcome: Outcome, at: Instant, jitter: number): void {
    this.advance(at);
    if (this.isOver) return;
    switch (outcome.kind) {
      case "renewed":
        this.#extend(outcome.validity, at);
        this.#confirm(at);
        break;
      case "refused":
        // A gateway has refused the batch. That is no failure of this lock, which is due again at
        // once.
        this.#state = this.#failure ? "backoff" : "confirmed";
        this.#dueAtLeftMs = Infinity;
        break;
      case "failed":
        this.#fail(outcome, at, jitter);
        break;
    }
  }

  /** Whether the answer to a renewal that was sent at `sent` can still lengthen the validity. */
  canGainFrom(sent: Instant): boolean {
    return this.#isRenewable && sent.steady > this.#validity.from.steady;
  }

  /**
   * Applies the outcome of an attempt whose timeout has already counted as a failure. Only a
   * success or the end of the grant matters then. A retry may be in flight meanwhile.
   */
  applyLate(outcome: Outcome, at: Instant): void {
    this.advance(at);
    if (outcome.kind === "failed" && saysGrantHasEnded(outcome.problem)) {
      this.apply(outcome, at, 0);
    } else if (outcome.kind === "renewed" && this.#isRenewable) {
      const hasGained = this.#extend(outcome.validity, at);
      if (hasGained && this.#state !== "sending") this.#confirm(at);
    }
  }

  get #isRenewable(): boolean {
    return !this.isOver && this.#state !== "draining";
  }

  /** Adopts the validity if it ends later than the current one, and returns whether it did. */
  #extend(validity: Validity, at: Instant): boolean {
    if (validityLeftMs(validity, at) <= this.remainingMs(at)) return false;
    this.#validity = validity;
    this.#failure = undefined;
    return true;
  }

  #confirm(at: Instant): void {
    this.#leftAfterGapMs = this.remainingMs(at) - this.#ttlMs * GAP_SHARE;
    this.#dueAtLeftMs = Math.min(this.#ttlMs * RENEW_AT_SHARE, this.#leftAfterGapMs);
    this.#state = "confirmed";
  }

  #fail(failure: Failure, at: Instant, jitter: number): void {
    const { problem } = failure;
    this.#failure = failure;
    if (saysGrantHasEnded(problem)) {
      this.#state = "ended";
    } else if (problem.reason === "draining") {
      this.#state = "draining";
    } else {
      const leftMs = this.remainingMs(at);
      const backoffMs = Math.min(this.#ttlMs * BACKOFF_SHARE, BACKOFF_MAX_MS) * (0.5 + jitter / 2);
      // A server's advice is followed only as far as it leaves time for another attempt.
      const advisedMs = Math.min(problem.retry_after_ms ?? 0, leftMs / 2);
      this.#dueAtLeftMs = leftMs - backoffMs - advisedMs;
      this.#state = "backoff";
    }
  }
}
