// The client: the ways to take a lock, and the shutdown.

import { steadyNow } from "./clock.js";
import { Candidate, electionRequest, type Leader, leaderAmong } from "./election.js";
import { ignoreLoss, LeaseholdError, LockLost, NotAcquired, Unavailable } from "./errors.js";
import { type Guard, LockGuard, type Permit, runAndRelease, type Task } from "./guard.js";
import type { Hold } from "./hold.js";
import { HttpService } from "./http/service.js";
import { Keeper } from "./keeper.js";
import { confirmTry } from "./late-try.js";
import { createLog, quote } from "./log.js";
import {
  checkClientOptions,
  checkResource,
  checkTask,
  checkToken,
  type ClientOptions,
  type CloseOptions,
  closeTimeoutMs,
  explainJobTtl,
  jobOptions,
  type LeadOptions,
  type LockOptions,
  lockRequest,
  type PermitOptions,
  refuseUnknown,
  sortedResources,
} from "./options.js";
import {
  type Grant,
  type LockRequest,
  saysGrantHasEnded,
  saysNotFree,
  type Service,
  TtlRefused,
} from "./service.js";
import { acquireInOrder, type Guards } from "./several.js";
import { startTimer } from "./timers.js";

const RELEASED_BY_TOKEN = {
  code: "grant_ended",
  how: "released",
  detail: "the grant was released by its token",
};

/** It bounds the memory that a burst of acquires leaves behind. */
const SPARE_CONTROLLERS_MAX = 256;

/** Make one for a process. */
export class Client implements AsyncDisposable {
  readonly #keeper: Keeper;
  readonly #service: Service;
  /** A shutdown aborts all calls, and waits for the acquires among them. */
  readonly #calls = new Set<AbortController>();
  readonly #acquires = new Set<Promise<Grant>>();
  /**
   * Those of granted acquires, for the next ones. Node.js is slow to make a signal and to collect
   * it. So a service must have removed its listeners when it returns a grant.
   */
  readonly #spareControllers: AbortController[] = [];
  #closing: Promise<boolean> | undefined;

  constructor(options?: ClientOptions);
  /** @internal The fake brings its own service. */
  constructor(keeper: Keeper);
  constructor(source: ClientOptions | Keeper = {}) {
    this.#keeper = source instanceof Keeper ? source : httpKeeper(source);
    this.#service = this.#keeper.service;
  }

  /** Runs the task under a permit of the semaphore. */
  request<T>(resource: string, options: PermitOptions, task: Task<T, Permit>): Promise<T>;
  /**
   * Runs the task under the lock. Throws NotAcquired, Denied or Unavailable without running it, and
   * LockLost after it unless the task has thrown.
   */
  request<T>(resource: string, options: LockOptions, task: Task<T>): Promise<T>;
  async request<T>(resource: string, options: LockOptions, task: Task<T, Permit>): Promise<T> {
    checkTask(task, "request(resource, options, task)");
    return await this.#run(await this.acquire(resource, options), task as Task<T>, 0);
  }

  /** Runs the task if the semaphore has a permit for it. */
  runIfFree(
    resource: string,
    options: PermitOptions & { atLeastMs: number },
    task: Task<unknown, Permit>,
  ): Promise<boolean>;
  /**
   * Runs the task unless the lock is held, and returns whether it did. Nobody gets the lock until
   * `atLeastMs` after its start, even if the task fails or this process dies: the TTL is raised to
   * that.
   *
   * An exclusive try that took a second or more reads the lock's history, and returns false if
   * another run's `atLeastMs` reached into that time. If that read fails, it throws the error.
   */
  runIfFree(
    resource: string,
    options: LockOptions & { atLeastMs: number },
    task: Task<unknown>,
  ): Promise<boolean>;
  async runIfFree(
    resource: string,
    options: LockOptions & { atLeastMs: number },
    task: Task<unknown, Permit>,
  ): Promise<boolean> {
    const job = jobOptions(options);
    const { atLeastMs, ...lockOptions } = job;
    checkTask(task, "runIfFree(resource, options, task)");
    const began = steadyNow();
    let guard: Guard;
    try {
      guard = await this.acquire(resource, lockOptions);
    } catch (error) {
      if (error instanceof TtlRefused) throw explainJobTtl(error, lockOptions.ttlMs, atLeastMs);
      if (!(error instanceof NotAcquired)) throw error;
      // A job that would wait for its own caller is not free either.
      if (saysNotFree(error.problem) || error.code === "would_deadlock") return false;
      throw error;
    }
    const readGapMs = () =>
      this.#untilClosed(options.signal, (signal) => this.#service.gapMs(guard, signal));
    if (!(await confirmTry(guard, job, steadyNow() - began, readGapMs))) return false;
    await this.#run(guard, task as Task<unknown>, atLeastMs);
    return true;
  }

  /** Takes a permit of the semaphore. */
  acquire(resource: string, options: PermitOptions): Promise<Permit>;
  /** Takes the lock for `await using`. Without that, the caller must release it. */
  acquire(resource: string, options?: LockOptions): Promise<Guard>;
  async acquire(resource: string, options: LockOptions = {}): Promise<Guard> {
    const request = lockRequest(resource, options);
    const spares = this.#spareControllers;
    const cancel = spares.pop() ?? new AbortController();
    const take = (signal: AbortSignal) => this.#take(request, signal);
    const hold = await this.#untilClosed(options.signal, take, cancel);
    if (!cancel.signal.aborted && spares.length < SPARE_CONTROLLERS_MAX) spares.push(cancel);
    return new LockGuard(hold, this.#keeper);
  }

  /** Like `request`, for the locks that `acquireAll` takes. */
  async requestAll<T>(
    resources: readonly string[],
    options: Omit<LockOptions, "permits">,
    task: (held: Guards) => T | Promise<T>,
  ): Promise<T> {
    checkTask(task, "requestAll(resources, options, task)");
    const held = await this.acquireAll(resources, options);
    const losses = () => held.all.map(({ signal }) => signal.reason);
    return await runAndRelease(held, task, () => held.release(), losses);
  }

  /**
   * Takes 1 to 16 locks, all or none. It drops duplicates and sorts the names, so two such calls
   * cannot deadlock. `waitMs` is for all locks together, and the other options apply to each.
   */
  async acquireAll(
    resources: readonly string[],
    options: Omit<LockOptions, "permits"> = {},
  ): Promise<Guards> {
    const names = sortedResources(resources, options);
    return await this.#untilClosed(options.signal, (signal) =>
      acquireInOrder(this, names, { ...options, signal }),
    );
  }

  /**
   * Waits for the lock without a time limit, and runs the task while it holds it. At a loss it
   * aborts the guard's signal, waits until the task has ended, and joins the queue again. It
   * outlasts outages, and fails only with an error that no retry mends, such as Denied. A policy's
   * denial ends it only before its first term, and within the client's `timeoutMs`.
   *
   * If the task ends while it leads, the call ends with its result. The option `signal` and `close`
   * stop the task, and free the lock once it has ended. After `close` the result is undefined.
   */
  async lead<T>(resource: string, options: LeadOptions, task: Task<T>): Promise<T | undefined> {
    checkTask(task, "lead(resource, options, task)");
    const request = electionRequest(resource, options);
    if (this.#closing) return undefined;
    return await this.#untilClosed(options.signal, async (signal) => {
      const take = () => this.#untilClosed(signal, (inner) => this.#take(request, inner));
      const outcome = await new Candidate(this.#keeper, take, signal).run(task);
      if (outcome?.status === "rejected") throw outcome.reason;
      if (!outcome) options.signal?.throwIfAborted();
      return outcome?.value;
    });
  }

  /** The exclusive holder of the lock, if any. One that has died is named until its TTL ends. */
  async leader(
    resource: string,
    options: { signal?: AbortSignal } = {},
  ): Promise<Leader | undefined> {
    checkResource(resource);
    refuseUnknown(options, ["signal"]);
    const read = (signal: AbortSignal) => this.#service.holders(resource, signal);
    return leaderAmong(await this.#untilClosed(options.signal, read));
  }

  /**
   * Frees a lock by its name and token, also if another process has taken it. Returns false if it
   * was released before, perhaps by a retry within this call. Throws LockLost if the grant has
   * ended in another way, or the token is not that of this lock and principal. Nothing is repeated
   * in the background, so call again after Unavailable.
   *
   * A guard of the grant is lost: at once in this client, and elsewhere at its next renewal.
   */
  async release(
    resource: string,
    token: number,
    options: { signal?: AbortSignal } = {},
  ): Promise<boolean> {
    checkResource(resource);
    checkToken(token);
    refuseUnknown(options, ["signal"]);
    options.signal?.throwIfAborted();
    if (this.#closing) throw closedError();
    // The guard is lost first, so that it is never valid beside a successor.
    const own = this.#keeper.find({ resource, token });
    if (own) this.#keeper.revoke(own, RELEASED_BY_TOKEN);
    // A signal that this loss has aborted is the guard's own, and must not stop the release.
    const callerSignal = options.signal?.aborted ? undefined : options.signal;
    const send = (signal: AbortSignal) => this.#service.releaseByToken({ resource, token }, signal);
    try {
      return await this.#untilClosed(callerSignal, send);
    } catch (error) {
      throw releaseError(resource, error);
    }
  }

  /**
   * Shuts the client down: acquires fail as Unavailable, every guard is lost, and each lock is
   * freed once its work has ended. Returns whether that was done in time. A lock whose work goes
   * on, or whose release still fails, ends with its TTL. So does one that is kept for `atLeastMs`,
   * which counts as done. A second call has the result of the first.
   */
  async close(options: CloseOptions = {}): Promise<boolean> {
    const timeoutMs = closeTimeoutMs(options);
    if (!this.#closing) {
      // This comes first, because the abort listeners of the guards may call the client.
      this.#closing = this.#awaitShutdown(timeoutMs);
      for (const cancel of this.#calls) cancel.abort(closedError());
      this.#keeper.beginShutdown();
    }
    return await this.#closing;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Gives the call a signal that aborts with the caller's, and at a shutdown. */
  async #untilClosed<T>(
    signal: AbortSignal | undefined,
    call: (signal: AbortSignal) => Promise<T>,
    cancel = new AbortController(),
  ): Promise<T> {
    signal?.throwIfAborted();
    if (this.#closing) throw closedError();
    const forwardAbort = () => cancel.abort(signal?.reason);
    signal?.addEventListener("abort", forwardAbort);
    this.#calls.add(cancel);
    try {
      return await call(cancel.signal);
    } finally {
      this.#calls.delete(cancel);
      signal?.removeEventListener("abort", forwardAbort);
    }
  }

  /** The signal must come from `#untilClosed`. */
  async #take(request: LockRequest, signal: AbortSignal): Promise<Hold> {
    this.#refuseReentry(request);
    const granting = this.#service.acquire(request, signal);
    this.#acquires.add(granting);
    try {
      const hold = this.#keeper.keep(await granting, request.maxHoldMs);
      if (signal.aborted) {
        this.#keeper.release(hold, "now").catch(ignoreLoss);
        throw signal.reason;
      }
      return hold;
    } catch (error) {
      throw this.#withReentryHint(error, request);
    } finally {
      this.#acquires.delete(granting);
    }
  }

  /**
   * Only the caller's own list counts. AsyncLocalStorage would also reach the promises and timers
   * that a task starts without awaiting them, and those may well wait for its lock.
   */
  #refuseReentry({ resource, mode, waitMs, holding }: LockRequest): void {
    const admitsRequest = (guard: Guard) =>
      guard.resource !== resource || (mode === "shared" && guard.headers["Fencing-Mode"] === mode);
    if (holding.every(admitsRequest)) return;
    const code = waitMs > 0 ? "would_deadlock" : "held";
    const detail = `the caller already holds ${quote(resource)}, and locks are not reentrant`;
    const holders = [{ client_id: this.#service.clientId }];
    throw new NotAcquired(detail, { code, detail, holders });
  }

  #withReentryHint(error: unknown, { resource, permits }: LockRequest): unknown {
    const isOwn =
      permits === undefined &&
      error instanceof NotAcquired &&
      saysNotFree(error.problem) &&
      error.holders.includes(this.#service.clientId) &&
      this.#keeper.holdsOf(resource).some((hold) => hold.isWorking);
    if (!isOwn) return error;
    const hint = `this client already holds ${quote(resource)}, and locks are not reentrant`;
    return new NotAcquired(`${error.message}; ${hint}`, error.problem);
  }

  #run<T>(guard: Guard, task: Task<T>, atLeastMs: number): Promise<T> {
    // An override of `acquire` may have wrapped the guard, or made one up.
    const hold = this.#keeper.find(guard);
    if (hold) hold.atLeastMs = atLeastMs;
    const release = async () =>
      hold && atLeastMs > 0 ? this.#keeper.release(hold, "afterAtLeast") : guard.release();
    return runAndRelease(guard, task, release, () => [hold?.loss]);
  }

  async #awaitShutdown(timeoutMs: number): Promise<boolean> {
    // Once these have ended, each has started its clean-up.
    const drained = Promise.allSettled(this.#acquires).then(() => this.#drain());
    let stopTimer!: () => void;
    const timedOut = new Promise<boolean>((resolve) => {
      stopTimer = startTimer(timeoutMs, () => resolve(false));
    });
    const areAllFreed = await Promise.race([drained, timedOut]);
    stopTimer();
    this.#keeper.stop();
    this.#service.close?.();
    return areAllFreed;
  }

  async #drain(): Promise<boolean> {
    const releasing = this.#keeper.drain();
    const results = await Promise.all([releasing, this.#service.finishCleanUps?.(releasing)]);
    return !results.includes(false);
  }
}

function httpKeeper(options: ClientOptions): Keeper {
  checkClientOptions(options);
  const log = createLog(options.logger);
  return new Keeper(new HttpService(options, log), log);
}

function releaseError(resource: string, error: unknown): unknown {
  if (error instanceof LeaseholdError && saysGrantHasEnded(error.problem)) {
    return new LockLost(`the lock ${quote(resource)} is lost: ${error.message}`, error.problem);
  }
  // The service has shed the request.
  return error instanceof NotAcquired ? new Unavailable(error.message, error.problem) : error;
}

function closedError(): Unavailable {
  return new Unavailable("the client is closed");
}
