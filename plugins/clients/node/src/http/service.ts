// The implementation of `Service` that talks to Leasehold over HTTP. It ties these parts together:
//
// - The `Transport` retries a call across the servers.
// - The `Combiner` sends concurrent acquires and releases as one request, a batch.
// - An `Acquisition` runs one acquire. If that fails or is cancelled although the service may have
//   queued or granted it, this file starts a clean-up, which withdraws the acquire.
// - `Leftovers` retries failed releases and clean-ups in the background.

import { hostname } from "node:os";
import { now, steadyNow } from "../clock.js";
import { LeaseholdError, messageOf, Unavailable } from "../errors.js";
import { type Logger, quote } from "../log.js";
import { callTimeoutMs, type ClientOptions } from "../options.js";
import {
  ATTEMPT_MAX_MS,
  type AttemptLimits,
  type Grant,
  type GrantId,
  type Holder,
  isDefinite,
  lastingErrors,
  type LockRequest,
  type Operation,
  type Outcome,
  type Report,
  type Service,
  showsNoGrant,
} from "../service.js";
import { Acquisition } from "./acquisition.js";
import { Combiner } from "./combiner.js";
import { RouteRefused } from "./failure.js";
import { type Leftover, Leftovers } from "./leftovers.js";
import {
  type ApiRequest,
  batchRequest,
  holdersRequest,
  releaseRequest,
  singleRequest,
} from "./protocol.js";
import { Server } from "./server.js";
import { given, readCredential, readHeaders, readProxy, readServers, readTls } from "./settings.js";
import { type CallLimits, Transport, withRoomForRetry } from "./transport.js";

/**
 * Bounds the connections of clean-ups, each of which takes one. It is enough for a thousand waits
 * that are cancelled together.
 */
const CLEAN_UPS_MAX = 1024;

export class HttpService implements Service {
  readonly clientId: string;
  readonly timeoutMs: number;
  readonly now = now;
  readonly #transport: Transport;
  readonly #combiner: Combiner;
  readonly #log: Logger;
  readonly #cleanUps = new Set<Promise<void>>();
  readonly #leftovers: Leftovers;
  #cleanUpsGivenUp = 0;
  /** Whether a clean-up has failed or was skipped since the last time that none was running. */
  #hasCleanUpFailed = false;

  constructor(options: ClientOptions, log: Logger) {
    const tls = readTls(options);
    const proxy = readProxy(options);
    const credential = readCredential(options, log);
    const headers = readHeaders(options, credential.current());
    const servers = readServers(options).map((url) => new Server(url, tls, proxy, headers));
    this.clientId = given(options.clientId) ?? `${hostname()}/${process.pid}`;
    this.#transport = new Transport(servers, credential, log);
    this.timeoutMs = callTimeoutMs(options);
    this.#combiner = new Combiner(this.#transport, log, this.timeoutMs, options.combine);
    this.#log = log;
    this.#leftovers = new Leftovers(log);
  }

  async acquire(request: LockRequest, signal: AbortSignal): Promise<Grant> {
    const acquisition = new Acquisition(this.#transport, this.#log, this.clientId, request);
    try {
      const grant = await acquisition.run(this.#combiner, this.timeoutMs, signal);
      if (!request.job) return grant;
      return { ...grant, run: { withdraw: () => this.#startCleanUp(acquisition, request) } };
    } catch (error) {
      if (acquisition.needsCleanUp(error, signal)) this.#startCleanUp(acquisition, request, error);
      throw error;
    }
  }

  async release(grant: Grant, report: Report): Promise<void> {
    const { resource, ttlMs } = grant;
    const { deadline, attemptMaxMs } = withRoomForRetry(Math.min(ttlMs, ATTEMPT_MAX_MS));
    const request = () => releaseRequest(grant, report);
    // An operation in a batch has no headers of its own.
    const mayBeBatched = !request().headers;
    await this.#combiner
      .call({ op: "release", resource, mayBeBatched, request, deadline, attemptMaxMs })
      .catch(throwReleaseFailure);
  }

  releaseByToken(grant: GrantId, signal: AbortSignal): Promise<boolean> {
    return this.#call(releaseRequest(grant), signal);
  }

  holders(resource: string, signal: AbortSignal): Promise<Holder[]> {
    return this.#call(holdersRequest(resource), signal);
  }

  /** Sends renewals once, for the background loop in keeper.ts, which retries. */
  async attempt(all: readonly Operation[], limits: AttemptLimits<Outcome[]>): Promise<Outcome[]> {
    const request = all.length > 1 ? batchRequest(all) : singleRequest(all[0]!);
    const onOverdue = (cause: Error) => limits.onOverdue(this.#failAll(all, cause));
    try {
      return await this.#transport.callOnce(request, { ...limits, onOverdue });
    } catch (cause) {
      return this.#failAll(all, cause);
    }
  }

  repeatRelease({ resource, token }: GrantId, report: Report): boolean {
    const request = () => releaseRequest({ resource, token }, report);
    const free = (limits: CallLimits) =>
      this.#transport.call({ request, ...limits }).catch(throwReleaseFailure);
    return this.#leftovers.add({ resource, free });
  }

  async finishCleanUps(releasing: Promise<unknown>): Promise<boolean> {
    const countGivenUp = () => this.#cleanUpsGivenUp + this.#leftovers.refusals;
    const givenUpEarlier = countGivenUp();
    await Promise.all([releasing, ...this.#cleanUps]);
    await this.#leftovers.drain();
    return countGivenUp() === givenUpEarlier;
  }

  close(): void {
    this.#leftovers.stop();
    this.#transport.closeIdleConnections();
  }

  #call<T>(request: ApiRequest<T>, signal: AbortSignal): Promise<T> {
    const deadline = steadyNow() + this.timeoutMs;
    return this.#transport.call({ request: () => request, deadline, signal });
  }

  /**
   * Turns the failure of a whole request from `attempt` into an outcome for each operation.
   *
   * The client gives a lock up if its outcome has an error code such as `grant_ended`. So a code is
   * passed on only if it is about that very grant. `not_found` is dropped, because a wrong route
   * gets it too. The codes of a failed batch do no harm: every status whose code could end a grant
   * has already become a RouteRefused.
   */
  #failAll(operations: readonly Operation[], cause: unknown): Outcome[] {
    const isAnswer = cause instanceof LeaseholdError && cause.code !== "not_found";
    const problem = { ...(isAnswer ? cause.problem : {}), detail: messageOf(cause) };
    this.#log.debug(`a request for ${operations.length} locks has failed: ${problem.detail}`);
    if (cause instanceof RouteRefused) return operations.map(() => ({ kind: "refused" }));
    return operations.map(() => ({ kind: "failed", problem, cause }));
  }

  /**
   * Withdraws a failed acquire in the background. The first try keeps the process alive, so that a
   * short program leaves no grant behind. Later tries do not.
   */
  #startCleanUp(acquisition: Acquisition, { resource }: LockRequest, cause?: unknown): void {
    const leftover: Leftover = { resource, free: (limits) => acquisition.cleanUp(limits) };
    // If the failure points to a wrong setting, retries would be in vain, and would hold up
    // `close`.
    const mayRepeat = !(cause instanceof Unavailable && lastingErrors.has(cause));
    const noteFailure = (error: unknown) => this.#noteFailedCleanUp(leftover, mayRepeat, error);
    if (this.#cleanUps.size >= CLEAN_UPS_MAX) {
      noteFailure(new Unavailable("too many clean-ups are under way"));
      return;
    }
    const cleanUp = acquisition
      .cleanUpFirst()
      .catch(noteFailure)
      .finally(() => {
        this.#cleanUps.delete(cleanUp);
        if (this.#cleanUps.size === 0) this.#hasCleanUpFailed = false;
      });
    this.#cleanUps.add(cleanUp);
  }

  #noteFailedCleanUp(leftover: Leftover, mayRepeat: boolean, error: unknown): void {
    if (showsNoGrant(error)) return;
    const isRepeated = mayRepeat && !isDefinite(error) && this.#leftovers.add(leftover);
    if (!isRepeated) this.#cleanUpsGivenUp += 1;
    const fate = isRepeated ? "so that is repeated in the background" : "so it is left to expire";
    // Of many clean-ups that fail together, only the first is logged as a warning.
    const level = this.#hasCleanUpFailed ? "debug" : "warn";
    const name = quote(leftover.resource);
    this.#log[level](
      `cannot withdraw the acquire request for ${name}, ${fate}: ${messageOf(error)}`,
    );
    this.#hasCleanUpFailed = true;
  }
}

/**
 * Rethrows the error of a release, but turns `not_found` into an error without a code, which is
 * retried. A release gets that code only at a wrong route, so it must not pass for the end of the
 * grant.
 */
function throwReleaseFailure(cause: unknown): never {
  const isWrongRoute = cause instanceof LeaseholdError && cause.code === "not_found";
  throw isWrongRoute ? new Unavailable(cause.message, {}, { cause }) : cause;
}
