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
import { independentRequest, type Result, type SharedCall } from "./protocol.js";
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
  readonly mayShare: boolean;
  /** The signal has aborted while the call is in a batch, which may still take effect. */
  readonly onAbandoned?: (batchEnded: Promise<void>) => void;
}

/** A call that is queued, or in a batch. */
interface Seat extends SharedCall {
  readonly call: LockCall<unknown>;
  /** Lets the call go on. Without the outcome of a first attempt, it makes that attempt alone. */
  resume(tried?: Tried<unknown>): void;
  batchEnded?: Promise<void>;
  /** Later calls for its lock, which wait for its end. */
  readonly followers: (() => void)[];
}

/** The calls under way for one lock. Only the first can have a seat, which stays until it ends. */
type BusyLock = { calls: number; seat?: Seat };

export class Combiner {
  readonly #queue = { release: new Set<Seat>(), acquire: new Set<Seat>() };
  /** When each young request was sent, the oldest first. The key is its seat or its seats. */
  readonly #young = new Map<Seat | Seat[], number>();
  readonly #openBatches = new Set<Seat[]>();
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
    const seat = lock.calls === 0 ? this.#seatFor(call) : undefined;
    lock.calls += 1;
    lock.seat ??= seat;
    try {
      if (!seat && lock.seat) await this.#follow(call, lock.seat);
      const tried = seat && (await this.#enter(seat));
      return await this.transport.call(call, tried as Tried<T> | undefined);
    } catch (error) {
      if (error instanceof NotAcquired && saysNotFree(error.problem)) this.markHeld(call.resource);
      throw error;
    } finally {
      lock.calls -= 1;
      if (lock.calls === 0) this.#busy.delete(call.resource);
      if (seat) {
        lock.seat = undefined;
        for (const wake of seat.followers) wake();
        if (this.#young.delete(seat)) this.#planFlush();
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
  #seatFor(call: LockCall<unknown>): Seat | undefined {
    if (this.#busy.size < COMPANY_MIN || steadyNow() < this.#pausedUntil) return undefined;
    // A tracer may start after the client, so each call looks for a tracer.
    const isWanted = this.combine ?? !mayBeTraced();
    // A batch would send a waiter back, and would delay a release that others wait for.
    if (!isWanted || !call.mayShare || this.wasFoundHeld(call.resource)) return undefined;
    const request = call.request();
    const timeout_ms = request.waitMs ? request.waitMs + AFTER_WAIT_MS : call.attemptMaxMs;
    const text = JSON.stringify(Object.assign({ op: call.op, timeout_ms }, request.body));
    if (Buffer.byteLength(text) > OPERATION_BYTES_MAX) return undefined;
    return { call, request, text, resume() {}, followers: [] };
  }

  /** Keeps a call from overtaking the first call for its lock. */
  async #follow(call: LockCall<unknown>, first: Seat): Promise<void> {
    if (this.#queue[first.call.op].has(first)) this.#goAlone(first);
    if (call.op === "release" || first.call.op === "acquire") return;
    // The queue has cost the release its head start, so the acquire could find the lock still held.
    await new Promise<void>((wake) => {
      first.followers.push(wake);
      startTimer(LINGER_MS, wake);
    });
  }

  /** Resolves with the outcome of the call's first attempt, or with nothing if it must go alone. */
  #enter(seat: Seat): Promise<Tried<unknown> | undefined> {
    const { op, signal, deadline, attemptMaxMs, onAbandoned } = seat.call;
    return new Promise((resolve) => {
      signal?.throwIfAborted();
      // The transport sends nothing for an aborted call, and repeating a release does no harm.
      const leave = () => {
        this.#queue[op].delete(seat);
        if (seat.batchEnded) onAbandoned?.(seat.batchEnded);
        seat.resume();
      };
      // A release can have less time than its batch. So can an acquire that waits for a free batch.
      const limitMs = attemptMaxMs ?? (this.#areAllBatchesOpen ? deadline - steadyNow() : 0);
      const stopTimeout = limitMs ? startIoTimeout(0, limitMs, leave) : undefined;
      signal?.addEventListener("abort", leave);
      seat.resume = (tried) => {
        stopTimeout?.();
        signal?.removeEventListener("abort", leave);
        resolve(tried);
      };
      this.#queue[op].add(seat);
      this.#planFlush();
    });
  }

  get #queued(): number {
    return this.#queue.release.size + this.#queue.acquire.size;
  }

  get #areAllBatchesOpen(): boolean {
    return this.#openBatches.size >= CONNECTIONS_MAX;
  }

  /** The callers that one answer wakes all make their next calls before the flush. */
  #planFlush(): void {
    if (this.#isFlushPlanned || this.#queued === 0) return;
    this.#isFlushPlanned = true;
    afterIo(() => this.#flush());
  }

  #flush(): void {
    this.#isFlushPlanned = false;
    this.#stopLinger?.();
    while (this.#queued > 0) {
      const roomInMs = this.#queued < OPERATIONS_MAX ? this.#roomInMs() : 0;
      if (roomInMs > 0) {
        this.#stopLinger = startTimer(roomInMs, () => this.#planFlush());
        return;
      }
      const seats = this.#nextSeats();
      if (seats.length === 0) return;
      if (seats.length === 1) {
        this.#goAlone(seats[0]!);
      } else {
        const ended = withoutCaller(() => this.#sendBatch(seats));
        for (const seat of seats) seat.batchEnded = ended;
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
  #nextSeats(): Seat[] {
    const calls = [...this.#openBatches].reduce((sum, { length }) => sum + length, this.#queued);
    const size = Math.min(Math.max(Math.ceil(calls / 2), OPERATIONS_MIN), OPERATIONS_MAX);
    const { release, acquire } = this.#queue;
    const seats: Seat[] = [];
    // Releases come first, and wait for no free batch, because others may wait for their locks.
    for (const queue of this.#areAllBatchesOpen ? [release] : [release, acquire]) {
      for (const seat of queue) {
        if (seats.length === size) return seats;
        queue.delete(seat);
        seats.push(seat);
      }
    }
    return seats;
  }

  #goAlone(seat: Seat): void {
    this.#queue[seat.call.op].delete(seat);
    this.#young.set(seat, steadyNow());
    seat.resume();
  }

  /** Never rejects. A batch has no caller's signal, so no caller can end it for the others. */
  async #sendBatch(seats: Seat[]): Promise<void> {
    const onSend = () => seats.forEach(({ call }) => call.onSend?.());
    const onNotForwarded = () => seats.forEach(({ call }) => call.onNotForwarded?.());
    const deadline = steadyNow() + this.timeoutMs;
    const batch = { request: () => independentRequest(seats), deadline, onSend, onNotForwarded };
    this.#young.set(seats, steadyNow());
    this.#openBatches.add(seats);
    try {
      this.#deliver(seats, await this.transport.tryShared(batch));
    } catch (error) {
      // A refused batch has had no effect, so its acquires need no clean-up. Only a gateway's 200
      // may have replaced the node's answer.
      if (error instanceof RouteRefused && error.status !== 200) onNotForwarded();
      this.#pause(PAUSE_MAX_MS);
    }
    // A call that has got no outcome goes alone.
    for (const seat of seats) seat.resume();
    this.#young.delete(seats);
    this.#openBatches.delete(seats);
    this.#planFlush();
  }

  #deliver(seats: Seat[], tried: Tried<Result[]>): void {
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
      for (const seat of seats) if (seat.call.op === "acquire") seat.resume(tried);
      return;
    }
    if (answer.value.includes("unreadable")) this.#pause(PAUSE_MAX_MS);
    else this.#hasBatchSucceeded = true;
    for (const [index, { call, resume }] of seats.entries()) {
      const result = answer.value[index]!;
      if (result === "held") this.markHeld(call.resource);
      if (result === "held" || result === "alone") call.onNotForwarded?.();
      else if (result !== "unreadable") resume({ server, credential, answer: result });
    }
  }

  #pause(ms: number): void {
    this.log.debug(`calls go alone for ${ms} ms, because a batch was refused or has failed`);
    this.#pausedUntil = steadyNow() + ms;
    for (const seat of [...this.#queue.release, ...this.#queue.acquire]) this.#goAlone(seat);
  }
}
