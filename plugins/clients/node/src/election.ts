// Leader election: the leader is the exclusive holder of a lock, and its token is the term.

import { inspect } from "node:util";
import { steadyNow } from "./clock.js";
import { Denied, isAbortBy, messageOf, NotAcquired, Unavailable } from "./errors.js";
import { LockGuard, type Task } from "./guard.js";
import type { Hold } from "./hold.js";
import type { Keeper } from "./keeper.js";
import { quote } from "./log.js";
import { type LeadOptions, lockRequest, refuseUnknown } from "./options.js";
import { type Holder, lastingErrors, type LockRequest } from "./service.js";
import { sleep } from "./timers.js";

/** By this key in the metadata the service knows a standby, and raises no alert for its wait. */
const ELECTION_KEY = "leasehold.election";
/** A candidate that was refused is not in the queue, so the pauses stay short. */
const BACKOFF_FIRST_MS = 100;
const BACKOFF_MAX_MS = 5000;

export interface Leader {
  readonly clientId: string;
  /** The leader's term. */
  readonly token: number;
  readonly metadata: Readonly<Record<string, string>>;
}

/** @internal */
export function electionRequest(resource: string, options: LeadOptions): LockRequest {
  refuseUnknown(options, ["ttlMs", "metadata", "signal"]);
  const { ttlMs, metadata: own = {} } = options;
  if (typeof own !== "object" || Array.isArray(own)) {
    throw new RangeError(`metadata is ${inspect(own)}, and must be an object of strings`);
  }
  const metadata = { ...own, [ELECTION_KEY]: "true" };
  return lockRequest(resource, { ttlMs, metadata, waitMs: Infinity });
}

/** @internal */
export function leaderAmong(holders: readonly Holder[]): Leader | undefined {
  const holder = holders.find(({ mode }) => mode === "exclusive");
  if (!holder) return undefined;
  const metadata = { ...holder.metadata };
  delete metadata[ELECTION_KEY];
  return { clientId: holder.clientId, token: holder.token, metadata };
}

/** @internal One call of `lead`. */
export class Candidate {
  readonly #keeper: Keeper;
  readonly #take: () => Promise<Hold>;
  readonly #signal: AbortSignal;
  /** A policy that denies after this is a freeze or a quota, and no mistake of the caller. */
  #startEnds: number;

  constructor(keeper: Keeper, take: () => Promise<Hold>, signal: AbortSignal) {
    this.#keeper = keeper;
    this.#take = take;
    this.#signal = signal;
    this.#startEnds = steadyNow() + keeper.service.timeoutMs;
  }

  /** Returns how the task has ended while it led, or undefined once the signal has aborted. */
  async run<T>(task: Task<T>): Promise<PromiseSettledResult<T> | undefined> {
    try {
      for (;;) {
        const hold = await this.#campaign();
        this.#startEnds = steadyNow();
        const outcome = await this.#runTerm(hold, task);
        if (outcome) return outcome;
      }
    } catch (error) {
      if (this.#signal.aborted) return undefined;
      throw error;
    }
  }

  /** Asks for the lock until it is granted, or asking again is of no use. */
  async #campaign(): Promise<Hold> {
    for (let backoffMs = BACKOFF_FIRST_MS; ; backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS)) {
      try {
        return await this.#take();
      } catch (error) {
        if (this.#signal.aborted || !this.#isTemporary(error)) throw error;
        const pauseMs = Math.round((backoffMs * (1 + Math.random())) / 2);
        const message = `standing for election again in ${pauseMs} ms: ${messageOf(error)}`;
        // The warning about the server names only the first failure of an outage.
        const needsWarning = error instanceof Unavailable || error instanceof Denied;
        if (needsWarning) this.#keeper.log.warn(message);
        else this.#keeper.log.debug(message);
        await sleep(pauseMs, this.#signal);
      }
    }
  }

  #isTemporary(error: unknown): boolean {
    if (error instanceof Denied) {
      return error.code === "policy_denied" && steadyNow() >= this.#startEnds;
    }
    if (error instanceof NotAcquired) return error.code !== "would_deadlock";
    return error instanceof Unavailable && !lastingErrors.has(error);
  }

  /** Returns undefined if the term has ended before the task. */
  async #runTerm<T>(hold: Hold, task: Task<T>): Promise<PromiseSettledResult<T> | undefined> {
    const guard = new LockGuard(hold, this.#keeper);
    const stop = () => hold.lose(messageOf(this.#signal.reason));
    const work = async () => {
      // A task that starts with an aborted signal would never get its event.
      if (this.#signal.aborted) stop();
      guard.check();
      return await task(guard);
    };
    this.#signal.addEventListener("abort", stop);
    const [outcome] = await Promise.allSettled([work()]);
    this.#signal.removeEventListener("abort", stop);
    const [release] = await Promise.allSettled([guard.release()]);
    // The release reports nothing if the task has called it too.
    if (release.status === "fulfilled" && !hold.loss) return outcome;
    if (outcome.status === "rejected") this.#logLateFailure(hold, outcome.reason);
    return undefined;
  }

  #logLateFailure({ grant, loss }: Hold, error: unknown): void {
    if (error === loss || isAbortBy(loss, error)) return;
    const name = quote(grant.resource);
    this.#keeper.log.warn(
      `the leader's task for ${name} failed after its leadership ended: ${messageOf(error)}`,
    );
  }
}
