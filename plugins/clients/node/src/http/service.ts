// The real service, over HTTP.

import { hostname } from "node:os";
import { now, steadyNow } from "../clock.js";
import { LeaseholdError, messageOf } from "../errors.js";
import { type Logger, quote } from "../log.js";
import { callTimeoutMs, type ClientOptions } from "../options.js";
import type { Grant, Holder, LockRequest, Operation, Outcome, Service } from "../service.js";
import { Acquisition } from "./acquisition.js";
import { batchRequest, holdersRequest, releaseRequest } from "./protocol.js";
import { Server } from "./server.js";
import { readCredential, readProxy, readServers, readTls } from "./settings.js";
import { ATTEMPT_MAX_MS, Transport, withRoomForRetry } from "./transport.js";

/** Each takes a connection. This is enough for a thousand waits that are cancelled together. */
const CLEAN_UPS_MAX = 1024;

export class HttpService implements Service {
  readonly clientId: string;
  readonly now = now;
  readonly #transport: Transport;
  readonly #timeoutMs: number;
  readonly #log: Logger;
  readonly #cleanUps = new Set<Promise<boolean>>();
  /** Whether one has failed or was skipped since there last was none under way. */
  #hasCleanUpFailed = false;

  constructor(options: ClientOptions, log: Logger) {
    const tls = readTls(options);
    const proxy = readProxy(options);
    const servers = readServers(options).map((url) => new Server(url, tls, proxy));
    this.clientId = options.clientId ?? `${hostname()}/${process.pid}`;
    this.#transport = new Transport(servers, readCredential(options, log), log);
    this.#timeoutMs = callTimeoutMs(options);
    this.#log = log;
  }

  async acquire(request: LockRequest, signal: AbortSignal): Promise<Grant> {
    const acquisition = new Acquisition(this.#transport, this.#log, this.clientId, request);
    try {
      return await acquisition.run(this.#timeoutMs, signal);
    } catch (error) {
      if (acquisition.needsCleanUp(error, signal)) this.#startCleanUp(acquisition, request);
      throw error;
    }
  }

  async release(grant: Grant): Promise<void> {
    const limits = withRoomForRetry(Math.min(grant.ttlMs, ATTEMPT_MAX_MS));
    await this.#transport.call({ request: () => releaseRequest(grant), ...limits });
  }

  async holders(resource: string, signal: AbortSignal): Promise<Holder[]> {
    const request = () => holdersRequest(resource);
    const deadline = steadyNow() + this.#timeoutMs;
    return await this.#transport.call({ request, deadline, signal });
  }

  async batch(operations: readonly Operation[], timeoutMs: number): Promise<Outcome[]> {
    try {
      return await this.#transport.callOnce(batchRequest(operations), timeoutMs);
    } catch (cause) {
      // A refusal of the whole request says nothing about a grant, so its code is left out.
      const advisedMs = cause instanceof LeaseholdError ? cause.retryAfterMs : 0;
      const problem = { detail: messageOf(cause), retry_after_ms: advisedMs };
      this.#log.debug(`a batch of ${operations.length} has failed: ${problem.detail}`);
      return operations.map(() => ({ kind: "failed", problem, cause }));
    }
  }

  async finishCleanUps(): Promise<boolean> {
    const hasFailed = this.#hasCleanUpFailed;
    const results = await Promise.all(this.#cleanUps);
    return !hasFailed && results.every(Boolean);
  }

  closeIdleConnections(): void {
    this.#transport.closeIdleConnections();
  }

  /** Its sockets and timers keep the process alive, so a short program leaves nothing behind. */
  #startCleanUp(acquisition: Acquisition, { resource }: LockRequest): void {
    if (this.#cleanUps.size >= CLEAN_UPS_MAX) {
      this.#giveUpCleanUp(resource, "too many clean-ups are under way");
      return;
    }
    const cleanUp = this.#cleanUp(acquisition, resource).finally(() => {
      this.#cleanUps.delete(cleanUp);
      if (this.#cleanUps.size === 0) this.#hasCleanUpFailed = false;
    });
    this.#cleanUps.add(cleanUp);
  }

  async #cleanUp(acquisition: Acquisition, resource: string): Promise<boolean> {
    try {
      await acquisition.cleanUp();
      return true;
    } catch (error) {
      this.#giveUpCleanUp(resource, messageOf(error));
      return false;
    }
  }

  #giveUpCleanUp(resource: string, why: string): void {
    // Of many that fail together, only the first is a warning.
    const level = this.#hasCleanUpFailed ? "debug" : "warn";
    this.#log[level](
      `cannot withdraw the acquire request for ${quote(resource)}, so it is left to expire: ${why}`,
    );
    this.#hasCleanUpFailed = true;
  }
}
