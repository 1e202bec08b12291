// One call for a lock, from its first request until it has a grant or has been cleaned up.
//
// The transport retries single attempts across the servers. This file decides what follows an
// answer from the service. It asks again if a long wait goes on, if the service has shed the
// request (refused it because of load), or if a grant has arrived with too little validity left.
// The repeats have the same request id, so the service keeps the caller's place in the lock's
// queue, or returns the same grant. A long wait is sent as several requests, called parts.
//
// The first attempt may travel in a batch, in which the combiner sends several concurrent calls as
// one request. Every other attempt goes alone, and needs a turn: one of a limited number of slots
// that bound the connections of acquires. See `#inTurn`.
//
// If the call fails although the service may have queued or granted the request, a clean-up
// withdraws the request. Otherwise the lock could be held by nobody until its TTL ends.

import { now, steadyNow } from "../clock.js";
import { Denied, NotAcquired, Unavailable } from "../errors.js";
import { type Logger, quote } from "../log.js";
import { isShortAfterWait, validityLeftMs } from "../renewal.js";
import { type Grant, type LockRequest, saysNotFree, TtlRefused } from "../service.js";
import { sleep } from "../timers.js";
import type { Combiner } from "./combiner.js";
import { AttemptFailure, RouteRefused } from "./failure.js";
import {
  type AcquireBody,
  acquireRequest,
  type ApiRequest,
  cancelWaitRequest,
  releaseRequest,
  withdrawRequest,
} from "./protocol.js";
import { newRequestId } from "./request-id.js";
import { type CallLimits, type Transport, withRoomForRetry } from "./transport.js";
import { WAITING_TURNS_MAX } from "./turns.js";

/** A wait is sent in parts, because proxies cut a request that is silent for 30 s or more. */
const PART_MAX_MS = 25_000;
/**
 * The time for a withdrawal. It allows for a timeout at a frozen server and a retry at the next.
 */
const CLEAN_UP_MS = 2500;
/** Added at random to the pause, so that callers that were shed together do not retry together. */
const SHED_JITTER_MS = 100;
/**
 * Caps the pause that the service advises for a full queue. That advice is a prediction from recent
 * hold times, and is far too long once a slow holder has left.
 */
const QUEUE_FULL_PAUSE_MAX_MS = 5000;

/** How long to pause before a shed request is repeated. */
export function shedPauseMs({ problem, retryAfterMs }: NotAcquired): number {
  if (problem.reason !== "queue_full") return retryAfterMs;
  return Math.min(retryAfterMs, QUEUE_FULL_PAUSE_MAX_MS);
}

export class Acquisition {
  readonly #transport: Transport;
  readonly #log: Logger;
  readonly #request: LockRequest;
  readonly #clientId: string;
  readonly #waitEnds: number;
  #requestId = newRequestId();
  /** Whether the latest request has asked for all of the remaining wait. */
  #isLastPart = true;
  /**
   * Whether the acquire is expected to wait in the lock's queue. A waiter takes no turn, because it
   * could keep the turn for as long as the lock is held.
   */
  #isWaiter = false;
  /** Set while an attempt is sent without its wait, so that it gives its turn back soon. */
  #omitsWait = false;
  /** Counts the attempts that may have reached the service. */
  #sends = 0;
  /**
   * Counts the attempts that may have got a grant. It includes the latest attempt even if that was
   * refused, until `#prepareRepeat` lowers this count. `#prepareRepeat` leaves `#sends` as it is.
   */
  #sendsInDoubt = 0;
  /**
   * The grant that `#cleanUpInSteps` has found and not yet released. A retry only releases it,
   * because looking for it again would renew it.
   */
  #unwantedGrant: Grant | undefined;
  /** Set if the caller gave up while the request was in a batch. It resolves at the batch's end. */
  #batchEnded: Promise<void> | undefined;

  constructor(transport: Transport, log: Logger, clientId: string, request: LockRequest) {
    this.#transport = transport;
    this.#log = log;
    this.#clientId = clientId;
    // The metadata is copied, because the request may be encoded later, when the caller has already
    // changed its object.
    const metadata = request.metadata && JSON.parse(JSON.stringify(request.metadata));
    this.#request = { ...request, metadata };
    this.#waitEnds = steadyNow() + request.waitMs;
  }

  async run(combiner: Combiner, timeoutMs: number, signal: AbortSignal): Promise<Grant> {
    const deadline = this.#waitEnds + timeoutMs;
    const { resource, permits, holding } = this.#request;
    // The service would probably not decide an acquire with `permits` or `holding` (the caller's
    // other locks) in a batch, so such an acquire goes alone.
    let mayBeBatched = permits === undefined && holding.length === 0;
    do {
      try {
        const grant = await combiner.call<Grant>({
          op: "acquire",
          resource,
          mayBeBatched,
          deadline,
          signal,
          request: () => acquireRequest(this.#nextPart()),
          inTurn: (attempt) => this.#inTurn(attempt, combiner, deadline, signal),
          onSend: () => this.#countSends(1),
          onNoEffect: () => this.#countSends(-1),
          onAbandoned: (batchEnded) => (this.#batchEnded = batchEnded),
        });
        // If the wait or the network has used up the validity, the loop repeats the request, which
        // renews the grant.
        const at = now();
        if (validityLeftMs(grant.validity, at) > 0 && !isShortAfterWait(grant, at)) return grant;
      } catch (error) {
        if (error instanceof TtlRefused) {
          throw new TtlRefused(`ttlMs is ${this.#request.ttlMs}`, error.allowed);
        }
        if (signal.aborted || !(error instanceof NotAcquired)) throw error;
        await this.#prepareRepeat(error, signal);
      }
      // A repeat goes alone, because it must find its place in the queue or its grant again.
      mayBeBatched = false;
    } while (steadyNow() < deadline);
    throw new Unavailable(
      "the lock was granted, but the response arrived after the grant's validity had run out",
    );
  }

  /**
   * Whether the service may still have a place in the queue or a grant for the request, after `run`
   * has thrown this error.
   */
  needsCleanUp(error: unknown, signal: AbortSignal): boolean {
    if (this.#batchEnded) return true;
    const isRefusal = [NotAcquired, Denied, RangeError].some((kind) => error instanceof kind);
    // The refused attempt accounts for one in the count. Any attempt before it may have been
    // granted.
    return isRefusal && !signal.aborted ? this.#sendsInDoubt > 1 : this.#sends > 0;
  }

  /**
   * The first try to withdraw the request. A request that is still in a batch is withdrawn twice:
   * at once, to free the lock soon, and again when the batch has ended. The first withdrawal can
   * arrive before the batch, and the service remembers only a limited number of such withdrawals.
   */
  async cleanUpFirst(): Promise<void> {
    if (this.#batchEnded) await Promise.allSettled([this.#withdraw(), this.#batchEnded]);
    await this.#withdraw();
  }

  /**
   * A background retry of the withdrawal. It waits for the batch too, because `cleanUpFirst` is
   * skipped if too many clean-ups are running.
   */
  async cleanUp(limits: CallLimits): Promise<void> {
    await Promise.allSettled([this.#batchEnded]);
    await this.#withdraw(limits);
  }

  /** Ends the request, whether it waits, holds or has not arrived yet. */
  async #withdraw(limits: CallLimits = withRoomForRetry(CLEAN_UP_MS)): Promise<void> {
    if (this.#unwantedGrant) {
      await this.#call(releaseRequest(this.#unwantedGrant), limits);
      return;
    }
    const budgetMs = limits.deadline - steadyNow();
    try {
      await this.#call(withdrawRequest(this.#bodyWithoutWait()), limits);
    } catch (error) {
      // A job has no fallback. If its acquire has never arrived, the fallback's repeat would begin
      // a run that nobody works on, and so use up the job's period.
      if (!(error instanceof RouteRefused) || this.#request.job) throw error;
      // A gateway lacks the route for withdrawals. The fallback gets the whole time again, because
      // on a slow network the rest of the time might never suffice.
      await this.#cleanUpInSteps({ ...limits, deadline: steadyNow() + budgetMs });
    }
  }

  /**
   * Makes an attempt that goes alone. See docs/client-design.md#turns.
   *
   * An acquire with a wait is a waiter if its lock was found held lately, and then needs no turn.
   * Otherwise the client cannot know yet whether it will wait, and it takes a turn. If few turns
   * are taken, it is sent with its wait. If many are, it is sent without, so that waits cannot use
   * up all turns. If the service refuses it then, it becomes a waiter, and is sent again with its
   * wait.
   */
  async #inTurn(
    attempt: () => Promise<Grant>,
    combiner: Combiner,
    deadline: number,
    signal: AbortSignal,
  ): Promise<Grant> {
    const { resource, waitMs } = this.#request;
    const isWaiter = () => (this.#isWaiter ||= waitMs > 0 && combiner.wasFoundHeld(resource));
    if (isWaiter()) return await attempt();
    const taken = await this.#transport.turns.take(deadline, signal);
    try {
      // The lock may have been found held while this acquire waited for its turn. Without this
      // second check, each of a thousand acquires for one lock would be sent without its wait and
      // refused.
      if (!isWaiter()) {
        this.#omitsWait = waitMs > 0 && taken > WAITING_TURNS_MAX;
        // Once it is sent with its wait, it stays a waiter. It may get a place in the lock's queue,
        // which a later attempt without the wait would give up.
        this.#isWaiter = waitMs > 0 && !this.#omitsWait;
        return await attempt();
      }
    } catch (error) {
      if (!this.#omitsWait || error instanceof AttemptFailure || signal.aborted) throw error;
      // The service has refused the request without its wait. The caller has asked for a wait, so
      // the request is sent again with it, below.
      if (error instanceof NotAcquired && saysNotFree(error.problem)) combiner.markHeld(resource);
      this.#countSends(-1);
      this.#isWaiter = true;
    } finally {
      this.#omitsWait = false;
      this.#transport.turns.giveBack();
    }
    return await attempt();
  }

  #countSends(change: number): void {
    this.#sends += change;
    this.#sendsInDoubt += change;
  }

  /**
   * Ends the request without the route for withdrawals. It cancels the wait. If the request was not
   * in the queue, it repeats the acquire, which returns the request's grant or makes a new one, and
   * releases that grant.
   */
  async #cleanUpInSteps(limits: CallLimits): Promise<void> {
    const body = this.#bodyWithoutWait();
    if (await this.#call(cancelWaitRequest(body), limits)) return;
    this.#unwantedGrant = await this.#call(acquireRequest(body), limits);
    await this.#call(releaseRequest(this.#unwantedGrant), limits);
    this.#unwantedGrant = undefined;
  }

  #call<T>(request: ApiRequest<T>, limits: CallLimits): Promise<T> {
    return this.#transport.call({ request: () => request, ...limits });
  }

  /** Prepares the next request after a refusal, or throws the refusal if it is final. */
  async #prepareRepeat(refusal: NotAcquired, signal: AbortSignal): Promise<void> {
    switch (refusal.code) {
      case "grant_ended":
        // An earlier attempt got a grant that has ended since. The service would give the same
        // answer to every repeat with this id.
        this.#requestId = newRequestId();
        this.#sendsInDoubt = 0;
        break;
      case "wait_timeout":
        // If a policy has shortened the wait, further parts would get around its limit.
        if (this.#isLastPart || refusal.problem.policy) throw refusal;
        this.#sendsInDoubt = 0;
        break;
      case "shed":
        await this.#backOff(refusal, signal);
        // The other two answers show that no earlier attempt still has a grant. This one shows only
        // that the latest attempt has none.
        this.#sendsInDoubt -= 1;
        break;
      default:
        throw refusal;
    }
  }

  async #backOff(shed: NotAcquired, signal: AbortSignal): Promise<void> {
    const { resource, shedEarly } = this.#request;
    const waitLeftMs = this.#waitEnds - steadyNow();
    if (shed.problem.reason === "holders_stalled") {
      // The service has only delayed the request, so this is never the caller's result. The pause
      // leaves half of the remaining wait for the retry.
      const advisedMs = shed.retryAfterMs + Math.random() * SHED_JITTER_MS;
      this.#log.debug(`retry soon: ${quote(resource)} was delayed`);
      return await sleep(Math.min(advisedMs, waitLeftMs / 2), signal);
    }
    if (shedEarly || shed.retryAfterMs === 0 || waitLeftMs <= 0) throw shed;
    // The last try comes at the end of the wait, even if the advice is longer.
    const pauseMs = Math.min(shedPauseMs(shed) + Math.random() * SHED_JITTER_MS, waitLeftMs);
    this.#log.debug(`retry in ${Math.round(pauseMs)} ms: ${quote(resource)} was shed`);
    await sleep(pauseMs, signal);
  }

  /** The body of the next attempt, with as much of the remaining wait as fits into one part. */
  #nextPart(): AcquireBody {
    const { waitMs, shedEarly } = this.#request;
    const body = this.#bodyWithoutWait();
    if (waitMs === 0 || this.#omitsWait) return body;
    const waitLeftMs = this.#waitEnds - steadyNow();
    this.#isLastPart = waitLeftMs <= PART_MAX_MS;
    return {
      ...body,
      wait_ms: Math.max(1, Math.round(Math.min(waitLeftMs, PART_MAX_MS))),
      keep_place: !this.#isLastPart,
      // The service would take the wait of an earlier part for the whole wait.
      shed_early: shedEarly && this.#isLastPart ? true : undefined,
    };
  }

  #bodyWithoutWait(): AcquireBody {
    const { resource, mode, permits, ttlMs, holdTargetMs, metadata, job } = this.#request;
    const holding = this.#request.holding.map((it) => ({ resource: it.resource, token: it.token }));
    return {
      resource,
      client_id: this.#clientId,
      request_id: this.#requestId,
      mode,
      permits,
      // JSON has no Infinity.
      ttl_ms: Math.min(ttlMs, Number.MAX_SAFE_INTEGER),
      hold_target_ms: holdTargetMs,
      metadata,
      holding: holding.length > 0 ? holding : undefined,
      job,
    };
  }
}
