// Lets concurrent acquires and releases share a request.
//
// It changes only how the first attempt of a call travels. The transport then treats the result as
// the answer to that attempt, and sends any retry alone.

import { steadyNow } from "../clock.js";
import { withoutCaller } from "../context.js";
import { NotAcquired } from "../errors.js";
import type { Logger } from "../log.js";
import { saysNotFree } from "../service.js";
import { afterIo, startIoTimeout, startTimer } from "../timers.js";
import { AttemptFailure, RouteRefused } from "./failure.js";
import { independentRequest, type Result, type SharedCall } from "./protocol.js";
import { mayBeTraced } from "./tracing.js";
import { AFTER_WAIT_MS, type Call, type Transport, type Tried } from "./transport.js";

/** While so many young requests are in flight, further calls gather in the queue. */
const YOUNG_MAX = 2;
/** A request is young for so long. A stuck or distant one holds back later calls no longer. */
const LINGER_MS = 3;
/** After so many calls in a row without company, the next one does not look for any. */
const LONE_CALLS_MAX = 4;
const OPERATIONS_MAX = 128;
/** A larger call goes alone. That keeps a full batch under 200 KiB, which gateways accept. */
const OPERATION_BYTES_MAX = 1536;
/** A service that refuses a batch counts each lock in it, so a trial batch is small. */
const TRIAL_OPERATIONS = 2;
/** After a refused batch, calls go alone for so long. Then batches may be accepted again. */
const PAUSE_MS = 600_000;
/** A gateway may refuse batches with what looks like an outage, so failed trials back off too. */
const TRIAL_PAUSE_FIRST_MS = 5000;
/** Calls for a lock go alone for so long after it was found held. */
const HELD_MS = 1000;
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
  readonly #queue = new Set<Seat>();
  /** When each request in flight was sent, the oldest first. Its key is its seat or its seats. */
  readonly #young = new Map<Seat | Seat[], number>();
  readonly #busy = new Map<string, BusyLock>();
  readonly #heldUntil = new Map<string, number>();
  /** Whether a batch has succeeded since the start, or since the last refused one. */
  #isProven = false;
  /** It also keeps further batches back while a trial is open. */
  #pausedUntil = 0;
  #trialPauseMs = 0;
  #loneCalls = 0;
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
    const seat = lock.calls === 0 ? this.#seatFor(call) : undefined;
    lock.calls += 1;
    lock.seat ??= seat;
    this.#busy.set(call.resource, lock);
    try {
      if (!seat && lock.seat) await this.#follow(call, lock.seat);
      const tried = seat && (await this.#enqueue(seat));
      return await this.transport.call(call, tried as Tried<T> | undefined);
    } catch (error) {
      if (error instanceof NotAcquired && saysNotFree(error.problem)) this.#markHeld(call.resource);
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

  /** Sends all queued calls now. */
  flush(): void {
    const seats = [...this.#queue];
    this.#queue.clear();
    // Releases come first, because others may be waiting for their locks.
    seats.sort((a, b) => Number(isRelease(b)) - Number(isRelease(a)));
    while (seats.length > 1 && steadyNow() >= this.#pausedUntil) {
      const batch = seats.splice(0, this.#isProven ? OPERATIONS_MAX : TRIAL_OPERATIONS);
      const ended = withoutCaller(() => this.#send(batch));
      for (const seat of batch) seat.batchEnded = ended;
    }
    for (const seat of seats) {
      this.#young.set(seat, steadyNow());
      seat.resume();
    }
  }

  /** Returns undefined if the call must go alone. */
  #seatFor(call: LockCall<unknown>): Seat | undefined {
    // The queue would cost a program that makes one call at a time about a fifth more CPU time.
    this.#loneCalls = this.#busy.size === 0 ? this.#loneCalls + 1 : 0;
    if (this.#loneCalls > LONE_CALLS_MAX) return undefined;
    // A tracer may start after the client, so each call looks for one.
    const isWanted = this.combine ?? !mayBeTraced();
    if (!isWanted || !call.mayShare || steadyNow() < this.#pausedUntil) return undefined;
    // A batch would send a waiter back, and the release of such a lock is a hand-over.
    if (steadyNow() < (this.#heldUntil.get(call.resource) ?? 0)) return undefined;
    const request = call.request();
    const timeout_ms = request.waitMs ? request.waitMs + AFTER_WAIT_MS : call.attemptMaxMs;
    const text = JSON.stringify({ op: call.op, ...request.body, timeout_ms });
    if (Buffer.byteLength(text) > OPERATION_BYTES_MAX) return undefined;
    return { call, request, text, resume() {}, followers: [] };
  }

  /** Keeps a call from overtaking the first call for its lock. */
  async #follow(call: LockCall<unknown>, first: Seat): Promise<void> {
    if (this.#queue.delete(first)) first.resume();
    if (call.op === "release" || !isRelease(first)) return;
    // The queue has cost the release its head start, so a try could find the lock still held.
    await new Promise<void>((wake) => {
      first.followers.push(wake);
      startTimer(LINGER_MS, wake);
    });
  }

  #enqueue(seat: Seat): Promise<Tried<unknown> | undefined> {
    const { signal, attemptMaxMs, onAbandoned } = seat.call;
    return new Promise((resolve) => {
      signal?.throwIfAborted();
      // The transport sends nothing for an aborted call, and repeating a release does no harm.
      const leave = () => {
        this.#queue.delete(seat);
        if (seat.batchEnded) onAbandoned?.(seat.batchEnded);
        seat.resume();
      };
      // Only a release can have less time than its batch.
      const stopTimeout = attemptMaxMs ? startIoTimeout(0, attemptMaxMs, leave) : undefined;
      signal?.addEventListener("abort", leave);
      seat.resume = (tried) => {
        stopTimeout?.();
        signal?.removeEventListener("abort", leave);
        resolve(tried);
      };
      this.#queue.add(seat);
      this.#planFlush();
    });
  }

  /** The callers that one answer wakes make their next calls in one turn, so that is awaited. */
  #planFlush(): void {
    if (this.#isFlushPlanned || this.#queue.size === 0) return;
    this.#isFlushPlanned = true;
    afterIo(() => this.#flushIfRoom());
  }

  #flushIfRoom(): void {
    this.#isFlushPlanned = false;
    this.#stopLinger?.();
    const roomInMs = this.#roomInMs();
    if (roomInMs > 0) this.#stopLinger = startTimer(roomInMs, () => this.#planFlush());
    else this.flush();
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

  /** Never rejects. It has no caller's signal, so no caller can end it for the others. */
  async #send(seats: Seat[]): Promise<void> {
    const onSend = () => seats.forEach(({ call }) => call.onSend?.());
    const onNotForwarded = () => seats.forEach(({ call }) => call.onNotForwarded?.());
    this.#young.set(seats, steadyNow());
    const batch = { request: () => independentRequest(seats), onSend, onNotForwarded };
    const isTrial = !this.#isProven;
    if (isTrial) this.#pausedUntil = Infinity;
    try {
      const tried = await this.transport.tryShared(batch, this.timeoutMs);
      if (isTrial) this.#endTrial(tried);
      this.#deliver(seats, tried);
    } catch (error) {
      // A refused batch has had no effect, so its acquires need no clean-up.
      if (error instanceof RouteRefused && error.status !== 200) onNotForwarded();
      this.#pause();
    }
    // A call that has got no outcome goes alone.
    for (const seat of seats) seat.resume();
    if (this.#young.delete(seats)) this.#planFlush();
  }

  #endTrial({ answer }: Tried<Result[]>): void {
    this.#isProven = !(answer instanceof AttemptFailure) && answer.isOk;
    const doubledMs = Math.max(2 * this.#trialPauseMs, TRIAL_PAUSE_FIRST_MS);
    this.#trialPauseMs = this.#isProven ? 0 : Math.min(doubledMs, PAUSE_MS);
    this.#pausedUntil = steadyNow() + this.#trialPauseMs;
  }

  #deliver(seats: Seat[], tried: Tried<Result[]>): void {
    const { answer } = tried;
    // A stale connection says nothing about the server, so all calls go alone at once.
    if (answer instanceof AttemptFailure && answer.kind === "stale") return;
    if (answer instanceof AttemptFailure || !answer.isOk) {
      // A node that refuses batches, as when it drains, may still serve a release.
      for (const seat of seats) if (!isRelease(seat)) seat.resume(tried);
      return;
    }
    if (answer.value.includes("unreadable")) this.#pause();
    for (const [index, { call, resume }] of seats.entries()) {
      const result = answer.value[index]!;
      if (result === "held") this.#markHeld(call.resource);
      if (result === "held" || result === "alone") call.onNotForwarded?.();
      else if (result !== "unreadable") resume({ ...tried, answer: result });
    }
  }

  #pause(): void {
    this.log.debug(`calls go alone for ${PAUSE_MS} ms: a node or gateway does not combine them`);
    this.#isProven = false;
    this.#pausedUntil = steadyNow() + PAUSE_MS;
  }

  #markHeld(resource: string): void {
    // A forgotten mark costs only a round trip.
    if (this.#heldUntil.size >= HELD_LOCKS_MAX) this.#heldUntil.clear();
    this.#heldUntil.set(resource, steadyNow() + HELD_MS);
  }
}

function isRelease({ call }: Seat): boolean {
  return call.op === "release";
}
