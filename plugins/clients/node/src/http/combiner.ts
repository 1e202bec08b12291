// Lets concurrent acquires and releases share a request.
//
// A call that has company gets a seat in the queue. The combiner flushes the queue once the event
// loop has served its sockets, and while fewer than `YOUNG_MAX` requests are young. Each request
// takes about half of the calls, so the node works on one half while this process works on the
// other. A stuck or distant request stops being young after `LINGER_MS`, and holds nobody back for
// longer.
//
// The combiner changes only how the first attempt of a call travels. The transport reads the result
// like the answer to a request of its own, and sends all that follows alone, with the same request
// id. So a call can always fall back to going alone, and a batch that is refused causes no error.
// Only the first call for a lock can have a seat, so no batch reorders the calls for one lock.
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

/** Unless so many locks have calls under way, the queue would only add latency and CPU time. */
const COMPANY_MIN = 2;
/** While so many requests are young, further calls gather in the queue. */
const YOUNG_MAX = 2;
const LINGER_MS = 3;
/** Splitting so few calls would cost more than it gains. */
const OPERATIONS_MIN = 4;
const OPERATIONS_MAX = 128;
/** A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept. */
const OPERATION_BYTES_MAX = 1536;
/** The first pause after a failure that may be an outage. */
const PAUSE_FIRST_MS = 5000;
/** Calls for a lock go alone for so long after it was found held. */
const HELD_FOR_MS = 1000;
const HELD_LOCKS_MAX = 1024;

export interface LockCall<T> extends Call<T> {
  readonly op: "acquire" | "release";
  readonly resource: string;
  /** Whether its first attempt may be part of a batch. */
  readonly mayBeBatched: boolean;
  /** The signal has aborted while the call is in a batch, which may still take effect. */
  readonly onAbandoned?: (batchEnded: Promise<void>) => void;
}

/** A call that is queued, or in a batch. */
interface QueuedCall extends BatchedCall {
  readonly call: LockCall<unknown>;
  /** Lets the call go on. Without the outcome of a first attempt, it makes that attempt alone. */
  resume(tried?: Tried<unknown>): void;
  batchEnded?: Promise<void>;
  /** Later calls for its lock, which wait for its end. */
  readonly followers: (() => void)[];
}

/** The calls under way for one lock. Only the first can have a seat, which stays until it ends. */
type BusyLock = { calls: number; first?: QueuedCall };

export class Combiner {
  readonly #queue = { release: new Set<QueuedCall>(), acquire: new Set<QueuedCall>() };
  /** When each young request was sent, the oldest first. The key is its seat or its seats. */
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

  /** Like `Transport.call`. */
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
        if (this.#young.delete(queued)) this.#planFlush();
      }
    }
  }

  markHeld(resource: string): void {
    // A forgotten mark costs only a round trip.
    if (this.#heldUntil.size >= HELD_LOCKS_MAX) this.#heldUntil.clear();
    this.#heldUntil.set(resource, steadyNow() + HELD_FOR_MS);
  }

  wasFoundHeld(resource: string): boolean {
    return steadyNow() < (this.#heldUntil.get(resource) ?? 0);
  }

  /** Returns undefined if the call must go alone. */
  #newQueuedCall(call: LockCall<unknown>): QueuedCall | undefined {
    if (this.#busy.size < COMPANY_MIN || steadyNow() < this.#pausedUntil) return undefined;
    // A tracer may start after the client, so each call looks for a tracer.
    const isWanted = this.combine ?? !mayBeTraced();
    // A batch would send a waiter back, and would delay a release that others wait for.
    if (!isWanted || !call.mayBeBatched || this.wasFoundHeld(call.resource)) return undefined;
    const request = call.request();
    const timeout_ms = request.waitMs ? request.waitMs + AFTER_WAIT_MS : call.attemptMaxMs;
    const text = JSON.stringify(Object.assign({ op: call.op, timeout_ms }, request.body));
    if (Buffer.byteLength(text) > OPERATION_BYTES_MAX) return undefined;
    return { call, request, text, resume() {}, followers: [] };
  }

  /** Keeps a call from overtaking the first call for its lock. */
  async #follow(call: LockCall<unknown>, first: QueuedCall): Promise<void> {
    if (this.#queue[first.call.op].has(first)) this.#goAlone(first);
    if (call.op === "release" || first.call.op === "acquire") return;
    // The queue has cost the release its head start, so the acquire could find the lock still held.
    await new Promise<void>((wake) => {
      first.followers.push(wake);
      startTimer(LINGER_MS, wake);
    });
  }

  /** Resolves with the outcome of the call's first attempt, or with nothing if it must go alone. */
  #enter(queued: QueuedCall): Promise<Tried<unknown> | undefined> {
    const { op, signal, deadline, attemptMaxMs, onAbandoned } = queued.call;
    return new Promise((resolve) => {
      signal?.throwIfAborted();
      // The transport sends nothing for an aborted call, and repeating a release does no harm.
      const leave = () => {
        this.#queue[op].delete(queued);
        if (queued.batchEnded) onAbandoned?.(queued.batchEnded);
        queued.resume();
      };
      // A release can have less time than its batch. So can an acquire that waits for a free batch.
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

  /** The callers that one answer wakes all make their next calls before the flush. */
  #planFlush(): void {
    if (this.#isFlushPlanned || this.#queueLength === 0) return;
    this.#isFlushPlanned = true;
    afterIo(() => this.#flush());
  }

  #flush(): void {
    this.#isFlushPlanned = false;
    this.#stopLinger?.();
    while (this.#queueLength > 0) {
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

  /** Takes the seats of the next request out of the queue. */
  #takeFromQueue(): QueuedCall[] {
    const batches = [...this.#openBatches];
    const total = batches.reduce((sum, { length }) => sum + length, this.#queueLength);
    const size = Math.min(Math.max(Math.ceil(total / 2), OPERATIONS_MIN), OPERATIONS_MAX);
    const { release, acquire } = this.#queue;
    const calls: QueuedCall[] = [];
    // Releases come first, and wait for no free batch, because others may wait for their locks.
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
      // A refused batch has had no effect, so its acquires need no clean-up. Only a gateway's 200
      // may have replaced the node's answer.
      if (error instanceof RouteRefused && error.status !== 200) onNoEffect();
      this.#pause(PAUSE_MAX_MS);
    }
    // A call that has got no outcome goes alone.
    for (const queued of calls) queued.resume();
    this.#young.delete(calls);
    this.#openBatches.delete(calls);
    this.#planFlush();
  }

  #deliver(calls: QueuedCall[], tried: Tried<Result[]>): void {
    const { server, credential, answer } = tried;
    if (answer instanceof AttemptFailure || !answer.isOk) {
      // A gateway may fail every batch in a way that looks like an outage.
      if (!this.#hasBatchSucceeded && steadyNow() >= this.#pausedUntil) {
        this.#pause(this.#nextPauseMs);
        this.#nextPauseMs = Math.min(2 * this.#nextPauseMs, PAUSE_MAX_MS);
      }
      // A stale connection says nothing about the server, so all calls go alone at once.
      if (answer instanceof AttemptFailure && answer.kind === "stale") return;
      // A node that is full or stopping refuses batches, and still serves releases.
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

  #pause(ms: number): void {
    this.log.debug(`calls go alone for ${ms} ms, because a batch was refused or has failed`);
    this.#pausedUntil = steadyNow() + ms;
    for (const queued of [...this.#queue.release, ...this.#queue.acquire]) this.#goAlone(queued);
  }
}
