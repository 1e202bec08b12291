// The combiner sends concurrent acquires and releases as one request. A request costs the client
// and the node more than the lock operation in it does.
//
// A call is one acquire or release of the application. A batch is the one request that carries
// several calls, and the service handles each of them independently. A call goes alone if it is
// sent as a request of its own. A request from the combiner's queue is young until it is answered,
// or until it has been in flight for `LINGER_MS`.
//
// A call joins the queue only if other locks have calls under way too. The queued calls are sent
// (flushed) once the event loop has served its sockets, unless `YOUNG_MAX` requests are young. So
// calls gather into batches while the node is busy, and a stuck request delays them only briefly.
// Each request takes about half of the calls, so the node works on one half while this process
// works on the other.
//
// The combiner changes only how the first attempt of a call travels. The transport reads the result
// like the answer to a request of its own, and sends all that follows alone, with the same request
// id. So a call can always fall back to going alone. If a gateway refuses a batch, no caller sees
// an error, and the combiner pauses: all calls go alone for a while. Only the first call for a lock
// can be queued, so no batch reorders the calls for one lock.
//
// See docs/client-design.md#the-combiner.

import { steadyNow } from "../clock.js";
import { withoutCaller } from "../context.js";
import { NotAcquired } from "../errors.js";
import type { Logger } from "../log.js";
import { CONNECTIONS_MAX, PAUSE_MAX_MS, saysNotFree } from "../service.js";
import { afterIo, startIoTimeout, startTimer } from "../timers.js";
import { AttemptFailure, RouteRefused } from "./failure.js";
import { type BatchedCall, independentRequest, type Result } from "./protocol.js";
import { mayBeTraced } from "./tracing.js";
import { AFTER_WAIT_MS, type Call, type Transport, type Tried } from "./transport.js";

/**
 * A call is queued only if at least this many locks have calls under way, counting its own. With
 * fewer, the queue would only add latency and CPU time.
 */
const COMPANY_MIN = 2;
/** While this many requests are young, further calls gather in the queue. */
const YOUNG_MAX = 2;
/** The longest that a stuck or distant request holds later calls back. */
const LINGER_MS = 3;
/** A request may always take this many calls. Halving fewer would cost more than it gains. */
const OPERATIONS_MIN = 4;
const OPERATIONS_MAX = 128;
/** A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept. */
const OPERATION_BYTES_MAX = 1536;
/** The first pause after a failed batch, as long as no batch has ever succeeded. */
const PAUSE_FIRST_MS = 5000;
/** A lock counts as found held for this long after the service has said that it is held. */
const HELD_FOR_MS = 1000;
/** Bounds the memory for the locks that were found held. */
const HELD_LOCKS_MAX = 1024;

export interface LockCall<T> extends Call<T> {
  readonly op: "acquire" | "release";
  readonly resource: string;
  /** Whether its first attempt may be part of a batch. */
  readonly mayBeBatched: boolean;
  /** Called if the call gives up while it is in a batch, which may still take effect. */
  readonly onAbandoned?: (batchEnded: Promise<void>) => void;
}

/** A call that waits in the queue, and is then either put into a batch or told to go alone. */
interface QueuedCall extends BatchedCall {
  readonly call: LockCall<unknown>;
  /**
   * Wakes the caller with the outcome of its first attempt. Without an outcome, the caller makes
   * that attempt alone.
   */
  resume(tried?: Tried<unknown>): void;
  /** Set once the call is in a batch. It resolves when the batch has ended. */
  batchEnded?: Promise<void>;
  /** The functions that wake later calls for the same lock, which wait for this call's end. */
  readonly followers: (() => void)[];
}

/**
 * Counts the calls under way for one lock. `first` is set until the first of them ends, if that
 * call was queued.
 */
type BusyLock = { calls: number; first?: QueuedCall };

export class Combiner {
  readonly #queue = { release: new Set<QueuedCall>(), acquire: new Set<QueuedCall>() };
  /** When each young request was sent, the oldest first. The key is a single call or a batch. */
  readonly #young = new Map<QueuedCall | QueuedCall[], number>();
  readonly #openBatches = new Set<QueuedCall[]>();
  readonly #busy = new Map<string, BusyLock>();
  readonly #heldUntil = new Map<string, number>();
  #hasBatchSucceeded = false;
  #pausedUntil = 0;
  #nextPauseMs = PAUSE_FIRST_MS;
  #isFlushPlanned = false;
  #stopLinger: (() => void) | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly log: Logger,
    private readonly timeoutMs: number,
    private readonly combine: boolean | undefined,
  ) {}

  /** Like `Transport.call`, but the first attempt may travel in a batch. */
  async call<T>(call: LockCall<T>): Promise<T> {
    const lock = this.#busy.get(call.resource) ?? { calls: 0 };
    this.#busy.set(call.resource, lock);
    const queued = lock.calls === 0 ? this.#newQueuedCall(call) : undefined;
    lock.calls += 1;
    lock.first ??= queued;
    try {
      if (!queued && lock.first) await this.#follow(call, lock.first);
      const tried = queued && (await this.#enter(queued));
      return await this.transport.call(call, tried as Tried<T> | undefined);
    } catch (error) {
      if (error instanceof NotAcquired && saysNotFree(error.problem)) this.markHeld(call.resource);
      throw error;
    } finally {
      lock.calls -= 1;
      if (lock.calls === 0) this.#busy.delete(call.resource);
      if (queued) {
        lock.first = undefined;
        for (const wake of queued.followers) wake();
        if (this.#young.delete(queued) && this.#queueLength > 0) this.#planFlush();
      }
    }
  }

  /** Notes that the service has reported the lock as held. */
  markHeld(resource: string): void {
    // Forgetting is safe: it only costs the next acquire of such a lock an extra round trip.
    if (this.#heldUntil.size >= HELD_LOCKS_MAX) this.#heldUntil.clear();
    this.#heldUntil.set(resource, steadyNow() + HELD_FOR_MS);
  }

  wasFoundHeld(resource: string): boolean {
    return steadyNow() < (this.#heldUntil.get(resource) ?? 0);
  }

  /** Returns undefined if the call must go alone. */
  #newQueuedCall(call: LockCall<unknown>): QueuedCall | undefined {
    // The calls of a batch all end before any of their callers makes its next call. The flush that
    // the batch has planned shows that the first of those callers has company too.
    const hasCompany = this.#busy.size >= COMPANY_MIN || this.#isFlushPlanned;
    if (!hasCompany || steadyNow() < this.#pausedUntil) return undefined;
    // A batch belongs to no caller's trace, so by default traced calls go alone. This is checked
    // for each call, because a tracer may start after the client.
    const isWanted = this.combine ?? !mayBeTraced();
    // Calls for a lock that was found held go alone. No acquire waits inside a batch, and a release
    // that others may be waiting for must not be delayed.
    if (!isWanted || !call.mayBeBatched || this.wasFoundHeld(call.resource)) return undefined;
    const request = call.request();
    const timeout_ms = request.waitMs ? request.waitMs + AFTER_WAIT_MS : call.attemptMaxMs;
    const text = JSON.stringify(Object.assign({ op: call.op, timeout_ms }, request.body));
    if (Buffer.byteLength(text) > OPERATION_BYTES_MAX) return undefined;
    return { call, request, text, resume() {}, followers: [] };
  }

  /**
   * Keeps a call from overtaking `first`, an earlier call for the same lock. If `first` is still in
   * the queue, it is sent alone at once.
   */
  async #follow(call: LockCall<unknown>, first: QueuedCall): Promise<void> {
    if (this.#queue[first.call.op].has(first)) this.#goAlone(first);
    if (call.op === "release" || first.call.op === "acquire") return;
    // This is an acquire after a release that the queue has delayed. It waits briefly for that
    // release, or it could find its own client's lock still held.
    await new Promise<void>((wake) => {
      first.followers.push(wake);
      startTimer(LINGER_MS, wake);
    });
  }

  /**
   * Puts the call into the queue. Resolves with the outcome of its first attempt, or with nothing
   * if it must go alone.
   */
  #enter(queued: QueuedCall): Promise<Tried<unknown> | undefined> {
    const { op, signal, deadline, attemptMaxMs, onAbandoned } = queued.call;
    return new Promise((resolve) => {
      signal?.throwIfAborted();
      // At an abort or a timeout, the call goes on as if it were to go alone. That is safe: the
      // transport sends nothing for an aborted call, and repeating a release does no harm.
      const leave = () => {
        this.#queue[op].delete(queued);
        if (queued.batchEnded) onAbandoned?.(queued.batchEnded);
        queued.resume();
      };
      // Normally the batch's timeout ends the wait. But a release can have less time than its
      // batch, and an acquire can stay queued until its deadline while too many batches are open.
      const limitMs = attemptMaxMs ?? (this.#areAllBatchesOpen ? deadline - steadyNow() : 0);
      const stopTimeout = limitMs ? startIoTimeout(0, limitMs, leave) : undefined;
      signal?.addEventListener("abort", leave);
      queued.resume = (tried) => {
        stopTimeout?.();
        signal?.removeEventListener("abort", leave);
        resolve(tried);
      };
      this.#queue[op].add(queued);
      this.#planFlush();
    });
  }

  get #queueLength(): number {
    return this.#queue.release.size + this.#queue.acquire.size;
  }

  get #areAllBatchesOpen(): boolean {
    return this.#openBatches.size >= CONNECTIONS_MAX;
  }

  /**
   * Flushes after the current turn of the event loop. The callers that one answer wakes all make
   * their next calls in that turn, and so get into the same batch.
   */
  #planFlush(): void {
    if (this.#isFlushPlanned) return;
    this.#isFlushPlanned = true;
    afterIo(() => this.#flush());
  }

  #flush(): void {
    this.#isFlushPlanned = false;
    this.#stopLinger?.();
    while (this.#queueLength > 0) {
      // A full batch is sent at once, because waiting would gain nothing.
      const roomInMs = this.#queueLength < OPERATIONS_MAX ? this.#roomInMs() : 0;
      if (roomInMs > 0) {
        this.#stopLinger = startTimer(roomInMs, () => this.#planFlush());
        return;
      }
      const calls = this.#takeFromQueue();
      if (calls.length === 0) return;
      if (calls.length === 1) {
        this.#goAlone(calls[0]!);
      } else {
        const ended = withoutCaller(() => this.#sendBatch(calls));
        for (const queued of calls) queued.batchEnded = ended;
      }
    }
  }

  /** How long it takes at most until fewer than `YOUNG_MAX` requests are young. */
  #roomInMs(): number {
    for (const [request, sentAt] of this.#young) {
      if (this.#young.size < YOUNG_MAX) break;
      const youngForMs = sentAt + LINGER_MS - steadyNow();
      if (youngForMs > 0) return youngForMs;
      this.#young.delete(request);
    }
    return 0;
  }

  /** Takes the calls for the next request: about half of all that are queued or in batches. */
  #takeFromQueue(): QueuedCall[] {
    const batches = [...this.#openBatches];
    const total = batches.reduce((sum, { length }) => sum + length, this.#queueLength);
    const size = Math.min(Math.max(Math.ceil(total / 2), OPERATIONS_MIN), OPERATIONS_MAX);
    const { release, acquire } = this.#queue;
    const calls: QueuedCall[] = [];
    // Releases come first, and are sent even if too many batches are open, because other clients
    // may be waiting for their locks.
    for (const queue of this.#areAllBatchesOpen ? [release] : [release, acquire]) {
      for (const queued of queue) {
        if (calls.length === size) return calls;
        queue.delete(queued);
        calls.push(queued);
      }
    }
    return calls;
  }

  #goAlone(queued: QueuedCall): void {
    this.#queue[queued.call.op].delete(queued);
    this.#young.set(queued, steadyNow());
    queued.resume();
  }

  /** Never rejects. A batch has no caller's signal, so no caller can end it for the others. */
  async #sendBatch(calls: QueuedCall[]): Promise<void> {
    const onSend = () => calls.forEach(({ call }) => call.onSend?.());
    const onNoEffect = () => calls.forEach(({ call }) => call.onNoEffect?.());
    const deadline = steadyNow() + this.timeoutMs;
    const batch = { request: () => independentRequest(calls), deadline, onSend, onNoEffect };
    this.#young.set(calls, steadyNow());
    this.#openBatches.add(calls);
    try {
      this.#deliver(calls, await this.transport.attemptBatch(batch));
    } catch (error) {
      // A refused batch has had no effect, so its acquires need no clean-up. The exception is a 200
      // without results, because a gateway may have replaced the node's real answer with it.
      if (error instanceof RouteRefused && error.status !== 200) onNoEffect();
      this.#pause(PAUSE_MAX_MS);
    }
    // A call that has got no outcome goes alone.
    for (const queued of calls) queued.resume();
    this.#young.delete(calls);
    this.#openBatches.delete(calls);
    this.#planFlush();
  }

  /** Wakes the calls that the batch has brought an outcome for. The others then go alone. */
  #deliver(calls: QueuedCall[], tried: Tried<Result[]>): void {
    const { server, credential, answer } = tried;
    if (answer instanceof AttemptFailure || !answer.isOk) {
      // A gateway may fail every batch in a way that looks like an outage. So until a batch has
      // succeeded, each failure pauses the combiner, twice as long as the one before.
      if (!this.#hasBatchSucceeded && steadyNow() >= this.#pausedUntil) {
        this.#pause(this.#nextPauseMs);
        this.#nextPauseMs = Math.min(2 * this.#nextPauseMs, PAUSE_MAX_MS);
      }
      // The pooled connection was already closed. That says nothing about the server, so all calls
      // go alone at once.
      if (answer instanceof AttemptFailure && answer.kind === "stale") return;
      // An acquire takes the failure as that of its first attempt. A release goes alone instead,
      // because a node that is full or stopping refuses batches and still serves single releases.
      for (const queued of calls) if (queued.call.op === "acquire") queued.resume(tried);
      return;
    }
    if (answer.value.includes("unreadable")) this.#pause(PAUSE_MAX_MS);
    else this.#hasBatchSucceeded = true;
    for (const [index, { call, resume }] of calls.entries()) {
      const result = answer.value[index]!;
      if (result === "held") this.markHeld(call.resource);
      if (result === "held" || result === "alone") call.onNoEffect?.();
      else if (result !== "unreadable") resume({ server, credential, answer: result });
    }
  }

  /** Makes the queued calls go alone, and all calls that come within `ms`. */
  #pause(ms: number): void {
    this.log.debug(`calls go alone for ${ms} ms, because a batch was refused or has failed`);
    this.#pausedUntil = steadyNow() + ms;
    for (const queued of [...this.#queue.release, ...this.#queue.acquire]) this.#goAlone(queued);
  }
}
