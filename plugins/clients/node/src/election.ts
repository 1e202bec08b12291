// Leader election among the instances of an application.
//
// The leader is the exclusive holder of a lock, and the other candidates wait in that lock's queue.
// A term is the time for which one grant is held, and the grant's fencing token numbers the term.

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

/**
 * This key in an acquire's metadata tells the service that the waiter is a standby in an election,
 * so that its long wait raises no alert.
 */
const ELECTION_KEY = "leasehold.election";
/**
 * The pause after a failed acquire stays short, because a candidate is not in the queue meanwhile
 * and so cannot take over.
 */
const BACKOFF_FIRST_MS = 100;
const BACKOFF_MAX_MS = 5000;

export interface Leader {
  readonly clientId: string;
  /** The fencing token of the leader's grant. It rises with each change of leader. */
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

/**
 * @internal One call of `Client.lead`. It waits for the lock, runs the task, and starts again if
 * the lock is lost.
 */
export class Candidate {
  readonly #keeper: Keeper;
  readonly #take: () => Promise<Hold>;
  readonly #signal: AbortSignal;
  /**
   * The end of the start-up: one call timeout after `lead` began, or the first grant. If one of the
   * service's policies denies the acquire before then, the caller has probably made a mistake, and
   * the call ends. A later denial is taken to be temporary, such as a change freeze or a quota, and
   * is retried.
   */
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
        // The transport warns only of a server's first failure in an outage. Without this warning,
        // the log would not show that the candidate is still out of the queue.
        const needsWarning = error instanceof Unavailable || error instanceof Denied;
        if (needsWarning) this.#keeper.log.warn(message);
        else this.#keeper.log.debug(message);
        await sleep(pauseMs, this.#signal);
      }
    }
  }

  /**
   * Whether a later acquire may succeed. `lastingErrors` has the errors that point to a wrong
   * setting, which must not be retried for ever.
   */
  #isTemporary(error: unknown): boolean {
    if (error instanceof Denied) {
      return error.code === "policy_denied" && steadyNow() >= this.#startEnds;
    }
    if (error instanceof NotAcquired) return error.code !== "would_deadlock";
    return error instanceof Unavailable && !lastingErrors.has(error);
  }

  /** Runs the task and releases the lock. Returns undefined if the lock was lost first. */
  async #runTerm<T>(hold: Hold, task: Task<T>): Promise<PromiseSettledResult<T> | undefined> {
    hold.isTerm = true;
    const guard = new LockGuard(hold, this.#keeper);
    const stop = () => hold.lose(messageOf(this.#signal.reason));
    const work = async () => {
      // If the call is already aborted, the task must not start. It would get a signal that has
      // aborted, and would wait in vain for the abort event.
      if (this.#signal.aborted) stop();
      guard.check();
      return await task(guard);
    };
    this.#signal.addEventListener("abort", stop);
    const [outcome] = await Promise.allSettled([work()]);
    this.#signal.removeEventListener("abort", stop);
    const [release] = await Promise.allSettled([guard.release()]);
    // If the task has released the lock itself, the release above reports no loss, so `hold.loss`
    // is checked too.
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
