// The guard, which is the application's handle on a lock that it holds.
//
// A guard has no state of its own. It reads the lock's `Hold`, which knows how long the lock is
// valid, and leaves the renewals and the release to the client's `Keeper`. renewal.ts explains how
// the validity is counted.

import { ignoreLoss, isAbortBy, LockLost } from "./errors.js";
import type { Hold } from "./hold.js";
import type { Keeper } from "./keeper.js";
import { quote } from "./log.js";

/** A lock that is renewed until it is released or lost. */
export interface Guard extends AsyncDisposable {
  readonly resource: string;
  /**
   * The fencing token, which is higher than that of every earlier grant. Give it to the storage
   * before the first read and with every write, so that the storage can refuse older holders.
   */
  readonly token: number;
  /** The number of a semaphore's permit, from 0 and below `permits`. Other locks have none. */
  readonly slot?: number;
  /** The headers for a request to HTTP storage behind a fence, which checks the token. */
  readonly headers: Readonly<Record<string, string>>;
  /** How long the lock is certain to last from now; 0 once it is lost or released. */
  readonly remainingMs: number;
  /** A lock is uncertain while it is valid and its last renewal has failed. Lost is final. */
  readonly state: "held" | "uncertain" | "lost";
  /** Aborts with a LockLost if the lock is lost before its release. */
  readonly signal: AbortSignal;
  /** Throws a LockLost unless the lock is valid now. */
  check(): void;
  /**
   * Frees the lock, and throws a LockLost if it was lost first. A second call does nothing. If the
   * service cannot be reached, the release is repeated in the background.
   *
   * In a task of `runIfFree`, it ends the run and cancels `atLeastMs`. The run then has no outcome,
   * whatever the task does afterwards, unless `fail` was called first.
   */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** The guard of a semaphore. */
export interface Permit extends Guard {
  readonly slot: number;
}

/**
 * Every guard from a client has this too. It is no part of `Guard`, so that a test's own object
 * needs no `fail` to stand in for a guard.
 */
export interface Failable {
  /**
   * Makes the release tell the service that the work has failed. Call it after `acquire`, because
   * `await using` cannot see an exception. After the release it does nothing.
   */
  fail(): void;
}

export type Task<T, G = Guard> = (guard: G & Failable) => T | Promise<T>;

/**
 * @internal Every getter and `check` read the clock, and do not rely on the keeper's timer. No
 * timer fires while the event loop is blocked, so the work could otherwise see an expired lock as
 * held.
 */
export class LockGuard implements Guard, Failable {
  readonly resource: string;
  readonly token: number;
  readonly slot: number | undefined;
  readonly headers: Readonly<Record<string, string>>;
  readonly #hold: Hold;
  readonly #keeper: Keeper;

  constructor(hold: Hold, keeper: Keeper) {
    const { resource, token, slot, mode } = hold.grant;
    this.resource = resource;
    this.token = token;
    this.slot = slot;
    this.headers = {
      "Fencing-Resource": percentEncode(resource),
      "Fencing-Token": `${token}`,
      "Fencing-Mode": mode,
    };
    this.#hold = hold;
    this.#keeper = keeper;
  }

  get remainingMs(): number {
    const at = this.#keeper.service.now();
    this.#hold.advance(at);
    return this.#hold.remainingMs(at);
  }

  get state(): Guard["state"] {
    if (this.remainingMs === 0) return "lost";
    return this.#hold.renewal.failure ? "uncertain" : "held";
  }

  get signal(): AbortSignal {
    this.#hold.advance(this.#keeper.service.now());
    return this.#hold.signal;
  }

  check(): void {
    if (this.remainingMs > 0) return;
    throw this.#hold.loss ?? new LockLost(`the lock ${quote(this.resource)} was released`);
  }

  fail(): void {
    this.#hold.fail();
  }

  release(): Promise<void> {
    return this.#keeper.release(this.#hold, { waivesAtLeast: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}

/**
 * @internal Runs the task and then releases its locks. If the task throws, its error wins over an
 * error of the release. But if that error is the AbortError that a lost lock has caused, this
 * throws the LockLost instead.
 */
export async function runAndRelease<T, G>(
  held: G & Failable,
  task: Task<T, G>,
  release: () => Promise<void>,
  losses: () => unknown[],
): Promise<T> {
  let result: T;
  try {
    result = await task(held);
  } catch (error) {
    // An error after a loss is no failure, because the loss has probably caused it. A mock of
    // `acquire` may have made up a guard without `fail`.
    if (!losses().some(Boolean)) held.fail?.();
    await release().catch(ignoreLoss);
    throw losses().find((loss) => isAbortBy(loss, error)) ?? error;
  }
  await release();
  return result;
}

/** Escapes all but slashes and the unreserved characters of RFC 3986, as all clients do. */
function percentEncode(resource: string): string {
  const hex = (text: string) => Buffer.from(text).toString("hex").toUpperCase();
  return resource.replace(/[^\w.~/-]+/g, (text) => hex(text).replace(/../g, "%$&"));
}
