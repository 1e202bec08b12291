// The `Client`: the public calls that take and release locks, and the shutdown.
//
// The client checks the arguments and ties three parts together. The `Service` sends the requests,
// over HTTP or to an in-memory fake for tests. The `Keeper` renews the locks in the background, and
// has a `Hold` with the state of each. A `Guard` is the application's handle on one such lock.

import { Candidate, electionRequest, type Leader, leaderAmong } from "./election.js";
import { ignoreLoss, LeaseholdError, LockLost, NotAcquired, Unavailable } from "./errors.js";
import {
  type Failable,
  type Guard,
  LockGuard,
  type Permit,
  runAndRelease,
  type Task,
} from "./guard.js";
import type { Hold } from "./hold.js";
import { HttpService } from "./http/service.js";
import { Keeper } from "./keeper.js";
import { createLog, quote } from "./log.js";
import {
  acquireOptions,
  checkClientOptions,
  checkResource,
  checkTask,
  checkToken,
  type ClientOptions,
  type CloseOptions,
  closeTimeoutMs,
  type JobOptions,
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
} from "./service.js";
import { acquireInOrder, type Guards } from "./several.js";
import { startTimer } from "./timers.js";

const RELEASED_BY_TOKEN = {
  code: "grant_ended",
  how: "released",
  detail: "the grant was released by its token",
};

/** Bounds the memory that `#spareControllers` keeps after a burst of acquires. */
const SPARE_CONTROLLERS_MAX = 256;

/** Takes locks from a Leasehold service. Make one for a process, and share it. */
export class Client implements AsyncDisposable {
  readonly #keeper: Keeper;
  readonly #service: Service;
  /** The controllers of all calls in progress, which `close` aborts. */
  readonly #calls = new Set<AbortController>();
  /** The acquires in progress, whose end `close` waits for. */
  readonly #acquires = new Set<Promise<Grant>>();
  /**
   * The controllers of acquires that have succeeded, which later acquires use again. Node.js is
   * slow to create an AbortSignal and to collect it. For the reuse to be safe, a `Service` must
   * have removed its listeners from the signal when it returns a grant.
   */
  readonly #spareControllers: AbortController[] = [];
  #closing: Promise<boolean> | undefined;

  constructor(options?: ClientOptions);
  /** @internal For `FakeClient`, which passes a keeper with an in-memory service. */
  constructor(keeper: Keeper);
  constructor(source: ClientOptions | Keeper = {}) {
    this.#keeper = source instanceof Keeper ? source : httpKeeper(source);
    this.#service = this.#keeper.service;
  }

  /** Runs the task under a permit of the semaphore. */
  request<T>(resource: string, options: PermitOptions, task: Task<T, Permit>): Promise<T>;
  /**
   * Takes the lock, runs the task, and releases the lock. If it cannot get the lock, it throws
   * NotAcquired, Denied or Unavailable without running the task. If the lock was lost during the
   * task, it throws LockLost afterwards, unless the task has thrown an error of its own. If the
   * task throws while it holds the lock, the release tells the service that the work has failed.
   */
  request<T>(resource: string, options: LockOptions, task: Task<T>): Promise<T>;
  async request<T>(resource: string, options: LockOptions, task: Task<T, Permit>): Promise<T> {
    checkTask(task, "request(resource, options, task)");
    return await this.#run(await this.acquire(resource, options), task as Task<T>);
  }

  /** Runs the task if the semaphore has a permit for it. */
  runIfFree(
    resource: string,
    options: PermitOptions & JobOptions,
    task: Task<unknown, Permit>,
  ): Promise<boolean>;
  /**
   * Runs the task unless the lock is held or the job has already run, and returns whether it did.
   *
   * The call is a run of a scheduled job if it has an `atLeastMs` above 0, `period`, `untilSuccess`
   * or `alertAfterMs`. The lock is released as soon as the task ends, but the service refuses
   * another run until `atLeastMs` after this one's start, even if the task fails or this process
   * dies. The run has failed if the task throws, calls `fail` or loses its lock. A job cannot wait,
   * be shared or have permits.
   */
  runIfFree(resource: string, options: JobOptions, task: Task<unknown>): Promise<boolean>;
  async runIfFree(
    resource: string,
    options: JobOptions,
    task: Task<unknown, Permit>,
  ): Promise<boolean> {
    const lockOptions = acquireOptions(options);
    checkTask(task, "runIfFree(resource, options, task)");
    let guard: Guard & Failable;
    try {
      guard = await this.acquire(resource, lockOptions);
    } catch (error) {
      if (!(error instanceof NotAcquired)) throw error;
      // A wait that would deadlock also means that the lock is held, so it is no error.
      if (saysNotFree(error.problem) || error.code === "would_deadlock") return false;
      throw error;
    }
    await this.#run(guard, task as Task<unknown>);
    return true;
  }

  /** Takes a permit of the semaphore. */
  acquire(resource: string, options: PermitOptions): Promise<Permit & Failable>;
  /** Takes the lock for `await using`. Without that, the caller must release it. */
  acquire(resource: string, options?: LockOptions): Promise<Guard & Failable>;
  async acquire(resource: string, options: LockOptions = {}): Promise<Guard & Failable> {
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
    task: Task<T, Guards>,
  ): Promise<T> {
    checkTask(task, "requestAll(resources, options, task)");
    const held = await this.acquireAll(resources, options);
    const losses = () => held.all.map(({ signal }) => signal.reason);
    return await runAndRelease<T, Guards>(held, task, () => held.release(), losses);
  }

  /**
   * Takes 1 to 16 locks, all or none. It drops duplicates and sorts the names, so two such calls
   * cannot deadlock. `waitMs` is for all locks together, and the other options apply to each.
   */
  async acquireAll(
    resources: readonly string[],
    options: Omit<LockOptions, "permits"> = {},
  ): Promise<Guards & Failable> {
    const names = sortedResources(resources, options);
    return await this.#untilClosed(options.signal, (signal) =>
      acquireInOrder(this, names, { ...options, signal }),
    );
  }

  /**
   * Waits for the lock without a time limit, and runs the task while it holds the lock. If the lock
   * is lost, it aborts the guard's signal, waits until the task has ended, and joins the queue
   * again. It keeps trying through outages, and fails only with an error that a retry cannot fix,
   * such as Denied. A policy's denial is such an error only before the call has first got the lock,
   * and within the client's `timeoutMs`. Later denials are retried.
   *
   * If the task ends while it leads, the call ends with its result. The option `signal` and `close`
   * stop the task, and free the lock once the task has ended. After `close` the result is
   * undefined.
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

  /**
   * The exclusive holder of the lock, if any. A holder that has died is still returned until its
   * TTL ends.
   */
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
   * Frees a lock by its name and token, even if another process has taken it. Returns false if the
   * grant was released before, perhaps by a retry within this call. Throws LockLost if the grant
   * has ended in another way, or if the token belongs to another lock or another principal
   * (authenticated identity). Nothing is retried in the background, so call again after
   * Unavailable.
   *
   * The guard of the grant reports a loss: at once if it belongs to this client, and otherwise at
   * its next renewal.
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
    // The guard is lost before the request is sent, so that it never reports the lock as held while
    // the next holder has it.
    const own = this.#keeper.find({ resource, token });
    if (own) this.#keeper.revoke(own, RELEASED_BY_TOKEN);
    // If the signal has aborted since the check above, the caller has passed that guard's own
    // signal. That must not stop the release.
    const callerSignal = options.signal?.aborted ? undefined : options.signal;
    const send = (signal: AbortSignal) => this.#service.releaseByToken({ resource, token }, signal);
    try {
      return await this.#untilClosed(callerSignal, send);
    } catch (error) {
      throw releaseError(resource, error);
    }
  }

  /**
   * Shuts the client down: acquires fail as Unavailable, every guard reports a loss, and each lock
   * is freed once its work has ended. Returns whether that was done in time. A lock whose work goes
   * on, or whose release still fails, expires after its TTL. A second call has the result of the
   * first.
   */
  async close(options: CloseOptions = {}): Promise<boolean> {
    const timeoutMs = closeTimeoutMs(options);
    if (!this.#closing) {
      // `#closing` is set first, because the abort listeners that run next may call the client.
      this.#closing = this.#awaitShutdown(timeoutMs);
      for (const cancel of this.#calls) cancel.abort(closedError());
      this.#keeper.beginShutdown();
    }
    return await this.#closing;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  /** Runs the call with a signal that aborts when the caller's signal does, and at `close`. */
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

  /**
   * Acquires the lock and has the keeper renew it. The signal must come from `#untilClosed`, so
   * that `close` ends the acquire. A grant that arrives after an abort is given back.
   */
  async #take(request: LockRequest, signal: AbortSignal): Promise<Hold> {
    this.#refuseReentry(request);
    const granting = this.#service.acquire(request, signal);
    this.#acquires.add(granting);
    try {
      const grant = await granting;
      if (!signal.aborted) return this.#keeper.keep(grant, request.maxHoldMs);
      // No work has begun, and a release would make the grant count as a job's run.
      if (grant.run) grant.run.withdraw();
      else this.#keeper.release(this.#keeper.keep(grant, Infinity)).catch(ignoreLoss);
      throw signal.reason;
    } catch (error) {
      throw this.#withReentryHint(error, request);
    } finally {
      this.#acquires.delete(granting);
    }
  }

  /**
   * Throws if the caller asks for a lock that its own option `holding` lists, unless both are
   * shared.
   *
   * The client does not try to find the caller's locks by itself. AsyncLocalStorage would also
   * reach the promises and timers that a task starts without awaiting them, and those may rightly
   * wait for the task's lock.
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

  /** If the lock is held by this same client, adds that to the error as the likely cause. */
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

  #run<T>(guard: Guard & Failable, task: Task<T>): Promise<T> {
    // The hold is looked up by resource and token, and may be missing, because a subclass or a mock
    // of `acquire` may have wrapped the guard or made one up.
    const hold = this.#keeper.find(guard);
    // The guard's own `release` would cancel a run's at-least time.
    const release = async () => (hold?.grant.run ? this.#keeper.release(hold) : guard.release());
    return runAndRelease<T, Guard>(guard, task, release, () => [hold?.loss]);
  }

  async #awaitShutdown(timeoutMs: number): Promise<boolean> {
    // An aborted acquire starts its withdrawal as it ends, so the acquires are awaited first.
    const drained = Promise.allSettled(this.#acquires).then(() => this.#drain());
    const { promise: timedOut, resolve } = Promise.withResolvers<boolean>();
    const stopTimer = startTimer(timeoutMs, () => resolve(false));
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
  // For a release, NotAcquired means that the service has refused the request because of load.
  return error instanceof NotAcquired ? new Unavailable(error.message, error.problem) : error;
}

function closedError(): Unavailable {
  return new Unavailable("the client is closed");
}
