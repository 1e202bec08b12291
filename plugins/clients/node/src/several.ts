// Several locks that are taken, lost and released together.
//
// The client acquires the locks one after another, in the order of their names, and releases them
// again if one acquire fails. Every client uses the same order, so two such calls cannot each hold
// a lock that the other waits for.

import { inspect } from "node:util";
import type { Client } from "./client.js";
import { steadyNow } from "./clock.js";
import { ignoreLoss } from "./errors.js";
import type { Failable, Guard } from "./guard.js";
import type { LockOptions } from "./options.js";

/** Several locks that were taken together. They count as lost as soon as one lock is lost. */
export interface Guards extends AsyncDisposable {
  /** The guards, sorted by resource. Give their fencing tokens to the storage in this order. */
  readonly all: readonly Guard[];
  /** Aborts with a LockLost if one lock is lost before its release. */
  readonly signal: AbortSignal;
  /** Throws a RangeError if the resource was not asked for. */
  get(resource: string): Guard;
  /** Throws a LockLost unless all locks are valid now. */
  check(): void;
  /** Frees every lock, and throws a LockLost if one was lost first. A second call does nothing. */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

class LockGuards implements Guards, Failable {
  readonly #guards: (Guard & Partial<Failable>)[] = [];
  readonly #abort = new AbortController();

  get all(): Guard[] {
    return [...this.#guards];
  }

  get signal(): AbortSignal {
    // Getting a guard's signal reads the clock, and so finds a loss that no timer has reported yet.
    const lost = this.#guards.find((guard) => guard.signal.aborted);
    if (lost) this.#abort.abort(lost.signal.reason);
    return this.#abort.signal;
  }

  add(guard: Guard): void {
    this.#guards.push(guard);
    forwardAbort(guard.signal, this.#abort);
  }

  get(resource: string): Guard {
    const guard = this.#guards.find((it) => it.resource === resource);
    if (guard) return guard;
    const names = this.#guards.map((it) => it.resource);
    throw new RangeError(
      `the resource ${inspect(resource)} is not one of the acquired locks ${inspect(names)}`,
    );
  }

  check(): void {
    for (const guard of this.#guards) guard.check();
  }

  fail(): void {
    for (const guard of this.#guards) guard.fail?.();
  }

  async release(): Promise<void> {
    const outcomes = await Promise.allSettled(this.#guards.map((guard) => guard.release()));
    const failure = outcomes.find((outcome) => outcome.status === "rejected");
    if (failure) throw failure.reason;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}

/**
 * @internal Takes all the locks or none. It stops waiting if one of the earlier locks is lost. The
 * signal must have been made for this call alone, because a listener is left on it.
 */
export async function acquireInOrder(
  client: Pick<Client, "acquire">,
  names: readonly string[],
  options: LockOptions & { signal: AbortSignal },
): Promise<Guards & Failable> {
  const { waitMs = 0, holding = [], signal } = options;
  const waitEnds = steadyNow() + waitMs;
  const held = new LockGuards();
  const endWait = new AbortController();
  forwardAbort(signal, endWait);
  forwardAbort(held.signal, endWait);
  try {
    for (const name of names) {
      const guard = await client.acquire(name, {
        ...options,
        // Even if the wait is used up, each remaining lock is tried once.
        waitMs: waitMs === 0 ? 0 : Math.max(waitEnds - steadyNow(), 1),
        holding: [...holding, ...held.all],
        signal: endWait.signal,
      });
      held.add(guard);
      signal.throwIfAborted();
      held.check();
    }
    return held;
  } catch (error) {
    const released = held.release().catch(ignoreLoss);
    // A cancelled call returns at once. `close` still waits for its releases.
    if (!signal.aborted) await released;
    throw error;
  }
}

function forwardAbort(from: AbortSignal, to: AbortController): void {
  from.addEventListener("abort", () => to.abort(from.reason));
}
