// The client, and the requests for locks.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import type { SecureContextOptions } from "node:tls";
import { Denied, NotAcquired, Unavailable } from "./errors.js";
import { type Grant, Guard, Keeper } from "./guard.js";
import { type Body, Credential, sleep, Transport } from "./transport.js";

/** Proxies cut a request that is silent for 30 s or more. */
const PART_MAX = 25_000;
/** Long enough to pass over a frozen server. */
const CLEAN_UP = 2500;
const CLIENT_OPTIONS = ["servers", "clientId", "credential", "credentialFile", "caFile", "tls", "timeoutMs"];
const LOCK_OPTIONS = ["ttlMs", "waitMs", "shared", "maxHoldMs", "shedEarly", "metadata", "signal"];

/** What is left out comes from the LEASEHOLD_* variables. */
export interface ClientOptions {
  servers?: string | readonly string[];
  /** Others see it as the holder. HOST/PID by default. */
  clientId?: string;
  credential?: string;
  /** It is read again every few seconds. */
  credentialFile?: string;
  caFile?: string;
  /** For a client certificate. */
  tls?: SecureContextOptions;
  /** Limits a call with its retries, beyond its wait for the lock. 15 s by default. */
  timeoutMs?: number;
}

export interface LockOptions {
  /** Others get the lock this long after this process has died. 10 s by default. */
  ttlMs?: number;
  /** How long to stand in line. 0 by default. */
  waitMs?: number;
  shared?: boolean;
  /** The lock is lost after this time. */
  maxHoldMs?: number;
  /** Refuses a wait at once that the service expects to be in vain. */
  shedEarly?: boolean;
  metadata?: Readonly<Record<string, string>>;
  /** Ends the wait. It has no effect on a held lock. */
  signal?: AbortSignal;
}

type Task<T> = (guard: Guard) => T | Promise<T>;

/** Make one for a process. */
export class Client {
  #keeper: Keeper;
  #clientId: string;
  #timeout: number;

  constructor(options: ClientOptions = {}) {
    refuseOthers(options, CLIENT_OPTIONS);
    const { env } = process;
    const servers = options.servers ?? (env.LEASEHOLD_SERVER || "http://127.0.0.1:7070");
    const urls = [servers].flat().join().split(",").map((url) => url.trim()).filter(Boolean);
    const credential = options.credential ?? options.credentialFile
      ? new Credential(options.credential, options.credentialFile)
      : new Credential(env.LEASEHOLD_CREDENTIAL, env.LEASEHOLD_CREDENTIAL_FILE);
    const caFile = options.caFile ?? env.LEASEHOLD_SERVER_CA;
    const tls = { ...(caFile && { ca: readFileSync(caFile, "utf8").trim() }), ...options.tls };
    // An empty text would mean the machine's authorities.
    if (tls.ca === "") throw new RangeError(`${caFile} is empty`);
    this.#keeper = new Keeper(new Transport(urls, credential, tls));
    this.#clientId = options.clientId ?? `${hostname()}/${process.pid}`;
    this.#timeout = options.timeoutMs ?? 15_000;
    if (!(this.#timeout >= 1)) throw new RangeError(`timeoutMs is ${this.#timeout}`);
  }

  /**
   * Runs the task under the lock. Throws NotAcquired, Denied or Unavailable without running it, and
   * LockLost after it unless the task has thrown.
   */
  async request<T>(resource: string, options: LockOptions, task: Task<T>): Promise<T> {
    if (typeof task !== "function") throw new TypeError("write request(resource, options, task)");
    return run(await this.acquire(resource, options), task, 0);
  }

  /**
   * Runs the task unless the lock is held, and returns whether it did. Nobody gets the lock until
   * `atLeastMs` after its start, even if the task fails or this process dies: the TTL is raised to that.
   */
  async runIfFree(resource: string, options: LockOptions & { atLeastMs: number }, task: Task<unknown>): Promise<boolean> {
    const { atLeastMs, ...rest } = options;
    if (!(atLeastMs >= 0)) throw new RangeError(`atLeastMs is ${atLeastMs}`);
    const ttlMs = Math.max(rest.ttlMs ?? 10_000, atLeastMs * 1.04);
    const guard = await this.acquire(resource, { ...rest, ttlMs }).catch((error: unknown) => {
      if (!(error instanceof NotAcquired) || error.code === "shed") throw error;
    });
    if (guard) await run(guard, task, atLeastMs);
    return Boolean(guard);
  }

  /** Takes the lock for `await using`. Without that, the caller must release it. */
  async acquire(resource: string, options: LockOptions = {}): Promise<Guard> {
    refuseOthers(options, LOCK_OPTIONS);
    const { ttlMs = 10_000, waitMs = 0, maxHoldMs = Infinity, shedEarly, metadata, signal } = options;
    if (![ttlMs, waitMs, maxHoldMs].every((ms) => typeof ms === "number" && ms >= 0) || !maxHoldMs) {
      throw new RangeError(`ttlMs ${ttlMs}, waitMs ${waitMs} and maxHoldMs ${maxHoldMs} must be positive numbers`);
    }
    signal?.throwIfAborted();
    const mode = options.shared ? "shared" : "exclusive";
    const request = { resource, client_id: this.#clientId, ttl_ms: Math.round(ttlMs), mode, metadata, request_id: randomUUID() };
    const waitEnds = performance.now() + waitMs;
    const deadline = waitEnds + this.#timeout;
    let [isLast, attempts] = [true, 0];
    const body = (): Body => {
      attempts++;
      const left = waitEnds - performance.now();
      isLast = left <= PART_MAX;
      const part = waitMs && Math.max(1, Math.round(Math.min(left, PART_MAX)));
      return { ...request, wait_ms: part, keep_place: !isLast, ...(shedEarly && part && isLast && { shed_early: true }) };
    };
    try {
      while (performance.now() < deadline) {
        try {
          attempts = 0;
          const granted = await this.#keeper.transport.call<Grant>("/v1/acquire-lock", body, deadline, signal);
          signal?.throwIfAborted();
          const guard = new Guard(this.#keeper, granted, maxHoldMs);
          // If the validity has ended on the way, a repeat renews the grant.
          if (!guard.remainingMs) continue;
          this.#keeper.keep(guard);
          return guard;
        } catch (error) {
          if (!(error instanceof NotAcquired)) throw error;
          const { code, retryAfterMs } = error;
          if (code === "grant_ended") request.request_id = randomUUID();
          else if (code === "shed" && !shedEarly && retryAfterMs && performance.now() + retryAfterMs < waitEnds) {
            await sleep(retryAfterMs + Math.random() * 100, signal);
            // A policy may have shortened the wait.
          } else if (code !== "wait_timeout" || isLast || error.problem.policy) throw error;
        }
      }
      throw new Unavailable("the grant came too late to be of use");
    } catch (error) {
      const isRefusal = [NotAcquired, Denied, RangeError].some((kind) => error instanceof kind);
      // An attempt before the refused one may have been granted.
      if (!isRefusal || attempts > 1 || signal?.aborted) await this.#cleanUp(request).catch(() => {});
      throw error;
    }
  }

  /** Leaves the queue. If the request is not there, a repeat finds its grant. */
  async #cleanUp(request: Body): Promise<void> {
    const deadline = performance.now() + CLEAN_UP;
    const post = async <T>(path: string, body: Body) => (await this.#keeper.transport.call<T>(path, () => body, deadline)).value;
    const { client_id, request_id } = request;
    if ((await post<{ cancelled: boolean }>("/v1/cancel-wait", { client_id, request_id })).cancelled) return;
    const { resource, token } = await post<Grant>("/v1/acquire-lock", request);
    await post("/v1/release-lock", { resource, token });
  }
}

async function run<T>(guard: Guard, task: Task<T>, atLeast: number): Promise<T> {
  let result: T;
  try {
    result = await task(guard);
  } catch (error) {
    await guard.close(atLeast).catch(() => {});
    // What the guard's signal has aborted wraps the loss.
    const isAbort = error instanceof Error && error.name === "AbortError";
    throw isAbort && guard.signal.aborted && error.cause === guard.signal.reason ? error.cause : error;
  }
  await guard.close(atLeast);
  return result;
}

/** A misspelt `ttl` must not pass for the default. */
function refuseOthers(options: object, known: string[]): void {
  const other = Object.keys(options).find((key) => !known.includes(key));
  if (other) throw new RangeError(`"${other}" is none of ${known.join(", ")}`);
}
