// One request for a lock, from its first attempt to its grant or its clean-up.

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
/** Long enough to pass over a frozen server. */
const CLEAN_UP_MS = 2500;
/** Callers that were shed together should not all return together. */
const SHED_JITTER_MS = 100;
/** The advice for a full queue is a prediction, and far too long once a slow holder has left. */
const QUEUE_FULL_PAUSE_MAX_MS = 5000;

/** How long a waiter that was shed stays away. */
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
  #isLastPart = true;
  /** A waiter takes no turn, because it could keep the turn for as long as its lock is held. */
  #isWaiter = false;
  #omitsWait = false;
  #sends = 0;
  /** The attempts that may have got a grant. A refusal counts until the call goes on after it. */
  #sendsInDoubt = 0;
  #unwantedGrant: Grant | undefined;
  /** The end of the batch that carried the request when its caller gave up. */
  #batchEnded: Promise<void> | undefined;

  constructor(transport: Transport, log: Logger, clientId: string, request: LockRequest) {
    this.#transport = transport;
    this.#log = log;
    this.#clientId = clientId;
    // The request may leave after this turn, when the caller has already reused its object.
    const metadata = request.metadata && JSON.parse(JSON.stringify(request.metadata));
    this.#request = { ...request, metadata };
    this.#waitEnds = steadyNow() + request.waitMs;
  }

  async run(combiner: Combiner, timeoutMs: number, signal: AbortSignal): Promise<Grant> {
    const deadline = this.#waitEnds + timeoutMs;
    const { resource, permits, holding } = this.#request;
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
        // If the wait or the network has used up the validity, a repeat renews the grant.
        const at = now();
        if (validityLeftMs(grant.validity, at) > 0 && !isShortAfterWait(grant, at)) return grant;
      } catch (error) {
        if (error instanceof TtlRefused) {
          throw new TtlRefused(`ttlMs is ${this.#request.ttlMs}`, error.allowed);
        }
        if (signal.aborted || !(error instanceof NotAcquired)) throw error;
        await this.#prepareRepeat(error, signal);
      }
      // A repeat must find its place or its grant again, which it cannot in a batch.
      mayBeBatched = false;
    } while (steadyNow() < deadline);
    throw new Unavailable(
      "the lock was granted, but the response arrived after the grant's validity had run out",
    );
  }

  /** Whether the service may have a place or a grant for it, after `run` has thrown this error. */
  needsCleanUp(error: unknown, signal: AbortSignal): boolean {
    if (this.#batchEnded) return true;
    const isRefusal = [NotAcquired, Denied, RangeError].some((kind) => error instanceof kind);
    // An attempt before the refused one may have been granted.
    return isRefusal && !signal.aborted ? this.#sendsInDoubt > 1 : this.#sends > 0;
  }

  /**
   * The first clean-up. A withdrawal can overtake a batch, and the service remembers only a few
   * withdrawn ids. So a request that was left in a batch is withdrawn again when that has ended.
   */
  async cleanUpFirst(): Promise<void> {
    if (this.#batchEnded) await Promise.allSettled([this.#withdraw(), this.#batchEnded]);
    await this.#withdraw();
  }

  /** A later clean-up. If there was no room for the first, the batch may still be open. */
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
      if (!(error instanceof RouteRefused)) throw error;
      // On a slow network, what is left of the time might never suffice.
      await this.#cleanUpInSteps({ ...limits, deadline: steadyNow() + budgetMs });
    }
  }

  /** Makes an attempt alone, in a turn unless the acquire is a waiter. */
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
      // Without this second look, each of a thousand waiters for one lock would be refused once.
      if (!isWaiter()) {
        this.#omitsWait = waitMs > 0 && taken > WAITING_TURNS_MAX;
        // It may get a place in the queue, which a later attempt without the wait would give up.
        this.#isWaiter = waitMs > 0 && !this.#omitsWait;
        return await attempt();
      }
    } catch (error) {
      if (!this.#omitsWait || error instanceof AttemptFailure || signal.aborted) throw error;
      // Leasehold has refused a request that is not quite the caller's, so the real one follows.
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

  /** Leaves the queue. If the request is not there, a repeat finds its grant, or makes one. */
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

  /** Throws the refusal if it is final. */
  async #prepareRepeat(refusal: NotAcquired, signal: AbortSignal): Promise<void> {
    switch (refusal.code) {
      case "grant_ended":
        this.#requestId = newRequestId();
        this.#sendsInDoubt = 0;
        break;
      case "wait_timeout":
        // A policy may have shortened the wait.
        if (this.#isLastPart || refusal.problem.policy) throw refusal;
        this.#sendsInDoubt = 0;
        break;
      case "shed":
        await this.#backOff(refusal, signal);
        // Unlike the other two answers, this one says nothing about the earlier attempts.
        this.#sendsInDoubt -= 1;
        break;
      default:
        throw refusal;
    }
  }

  async #backOff(shed: NotAcquired, signal: AbortSignal): Promise<void> {
    const { resource, shedEarly } = this.#request;
    const waitLeftMs = this.#waitEnds - steadyNow();
    if (shedEarly || shed.retryAfterMs === 0 || waitLeftMs <= 0) throw shed;
    // The last try comes at the end of the wait, even if the advice is longer.
    const pauseMs = Math.min(shedPauseMs(shed) + Math.random() * SHED_JITTER_MS, waitLeftMs);
    this.#log.debug(`retry in ${Math.round(pauseMs)} ms: ${quote(resource)} was shed`);
    await sleep(pauseMs, signal);
  }

  #nextPart(): AcquireBody {
    const { waitMs, shedEarly } = this.#request;
    const body = this.#bodyWithoutWait();
    if (waitMs === 0 || this.#omitsWait) return body;
    const waitLeftMs = this.#waitEnds - steadyNow();
    this.#isLastPart = waitLeftMs <= PART_MAX_MS;
    // In Node.js 20, a spread that adds fields takes microseconds.
    return Object.assign(body, {
      wait_ms: Math.max(1, Math.round(Math.min(waitLeftMs, PART_MAX_MS))),
      keep_place: !this.#isLastPart,
      // The service would take an earlier part for the whole wait.
      shed_early: shedEarly && this.#isLastPart ? true : undefined,
    });
  }

  #bodyWithoutWait(): AcquireBody {
    const { resource, mode, permits, ttlMs, metadata } = this.#request;
    const holding = this.#request.holding.map((it) => ({ resource: it.resource, token: it.token }));
    return {
      resource,
      client_id: this.#clientId,
      request_id: this.#requestId,
      mode,
      permits,
      // JSON has no Infinity.
      ttl_ms: Math.min(ttlMs, Number.MAX_SAFE_INTEGER),
      metadata,
      holding: holding.length > 0 ? holding : undefined,
    };
  }
}
