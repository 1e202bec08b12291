// The transport takes a call, such as one acquire, to a server that can answer it.
//
// A call consists of attempts. Each attempt goes to the server that `Failover` prefers, and has a
// timeout of its own. A grant or a final refusal by Leasehold ends the call, because every node
// would say the same. After a failure, the transport drops its connections to that server and tries
// the next. It pauses only between rounds over the servers. It gives up at the call's deadline, or
// once every server has had a lasting failure: one that points to a wrong setting, such as a bad
// certificate.
//
// The first attempt of an acquire or a release may travel in a batch, in which the combiner sends
// several calls as one request. Every other attempt goes alone, as a request of its own.
//
// Repeating an attempt is safe, because an acquire has a request id, and a renewal or a release has
// a token. An answer counts only if it is Leasehold's own and belongs to this very request, so a
// faulty proxy cannot hand one caller another's grant.
//
// See docs/client-design.md#the-transport.

import { randomUUID } from "node:crypto";
import { now, steadyNow } from "../clock.js";
import { type Problem, Unavailable } from "../errors.js";
import type { Logger } from "../log.js";
import {
  ATTEMPT_MAX_MS,
  type AttemptLimits,
  detailOf,
  lastingErrors,
  saysPolicyHasFailed,
} from "../service.js";
import { sleep } from "../timers.js";
import type { Credential } from "./credential.js";
import type { Exchange, HttpRequest } from "./exchange.js";
import { Failover } from "./failover.js";
import { AttemptFailure } from "./failure.js";
import { Prober } from "./prober.js";
import { type Answer, type ApiRequest, readAnswer, refusalError } from "./protocol.js";
import type { Server } from "./server.js";
import { Turns } from "./turns.js";

/** With several servers the timeout starts short, so that a frozen one leaves time for others. */
const ATTEMPT_FIRST_MS = 1000;
/** An attempt just before the deadline still has time for a round trip. */
const ATTEMPT_MIN_MS = 50;
/** The backoff doubles with each round over the servers, up to about half a second. */
const BACKOFF_MS = 30;
const DOUBLINGS_MAX = 4;
/** How long the node gets to answer after an acquire's wait has run out. */
export const AFTER_WAIT_MS = 250;
/** The service refuses a longer Leasehold-Timeout-Ms. */
const ANNOUNCED_MAX_MS = 86_400_000;
/** The error codes with which a node says that it cannot serve now, although another node may. */
const NODE_FAILED = new Set<unknown>([
  "no_leader",
  "outcome_unknown",
  "shutting_down",
  "not_ready",
  "storage_full",
]);

export interface CallLimits extends Pick<HttpRequest, "signal" | "isBackground"> {
  /** The end of the retries, on the steady clock. */
  readonly deadline: number;
  readonly attemptMaxMs?: number;
}

export interface Call<T> extends CallLimits, Partial<Pick<HttpRequest, "onSend" | "isUrgent">> {
  /**
   * Builds the request anew for each attempt, because the time left to wait shrinks. The request
   * must be safe to repeat.
   */
  readonly request: () => ApiRequest<T>;
  /**
   * Called if the request that `onSend` has last reported is known to have had no effect, for
   * example because a proxy has refused it.
   */
  readonly onNoEffect?: () => void;
  /**
   * Wraps each attempt that goes alone. An acquire uses it to wait for one of the `Turns`, which
   * limit the connections of acquires.
   */
  inTurn?(attempt: () => Promise<T>): Promise<T>;
  /** Set by `callOnce`, for a renewal whose attempt stays open after its timeout. */
  readonly limits?: AttemptLimits<Error>;
  /**
   * Set for a batch of the combiner. If its pooled connection was already closed, it is not sent
   * again. Each of its calls is repeated alone instead.
   */
  readonly isBatch?: boolean;
}

/**
 * The limits of a short call that may take `ms`. An attempt gets only half of that, so that a dead
 * pooled connection leaves time for a retry.
 */
export function withRoomForRetry(ms: number): CallLimits {
  return { deadline: steadyNow() + ms, attemptMaxMs: Math.ceil(ms / 2) };
}

/** An attempt that has ended. `Failover` has already been told of its outcome. */
export type Tried<T> = { server: Server; credential: string; answer: Answer<T> | AttemptFailure };

export class Transport {
  readonly turns = new Turns();
  readonly #failover: Failover;
  /** Each detects that its server is frozen. There are none if the client has only one server. */
  readonly #probers = new Map<Server, Prober>();
  readonly #credential: Credential;
  readonly #log: Logger;
  /**
   * Whether any attempt has ended in another way than with a lasting failure. Until then, a failed
   * call is blamed on the settings, and its error goes into `lastingErrors`. A timeout counts too,
   * because a client that only waits for a lock may have reached Leasehold without an answer.
   */
  #isAddressPlausible = false;

  constructor(servers: readonly Server[], credential: Credential, log: Logger) {
    this.#failover = new Failover(servers, log);
    for (const server of servers.length > 1 ? servers : []) {
      this.#probers.set(server, new Prober(server, this.#failover, this.#probers));
    }
    this.#credential = credential;
    this.#log = log;
  }

  /**
   * Retries until the deadline, or until every server has a lasting failure. `first` is the first
   * attempt, if a batch has made it.
   */
  async call<T>(call: Call<T>, first?: Tried<T>): Promise<T> {
    const count = this.#failover.servers.length;
    const hopeless = new Set<Server>();
    for (let attempts = 1; ; attempts += 1) {
      const factor = 2 ** Math.min(Math.floor((attempts - 1) / count), DOUBLINGS_MAX);
      const timeoutMs = count === 1 ? ATTEMPT_MAX_MS : ATTEMPT_FIRST_MS * factor;
      const tried = attempts === 1 ? first : undefined;
      let server = tried?.server ?? this.#failover.current;
      // The preferred server may change while an acquire waits for its turn.
      const attempt = () => this.#attempt((server = this.#failover.current), call, timeoutMs);
      try {
        if (tried) return await this.#conclude(tried);
        return await (call.inTurn?.(attempt) ?? attempt());
      } catch (failure) {
        if (!(failure instanceof AttemptFailure)) throw failure;
        if (failure.kind === "lasting") hopeless.add(server);
        else hopeless.delete(server);
        const isNextUntried = this.#failover.current !== server && attempts % count !== 0;
        const advisedMs = failure.problem.retry_after_ms ?? 0;
        const pauseMs = isNextUntried ? 0 : advisedMs + Math.random() * BACKOFF_MS * factor;
        if (hopeless.size === count || steadyNow() + pauseMs >= call.deadline) {
          const error = unavailable(`no server could serve the request: ${server.url}`, failure);
          if (!this.#isAddressPlausible) lastingErrors.add(error);
          throw error;
        }
        this.#log.debug(`retry in ${Math.round(pauseMs)} ms: ${server.url}: ${failure.message}`);
        await sleep(pauseMs, call.signal, call);
      }
    }
  }

  /** Makes one attempt for the keeper, which renews the locks and times its retries itself. */
  async callOnce<T>(request: ApiRequest<T>, limits: AttemptLimits<Error>): Promise<T> {
    const { timeoutMs, signal } = limits;
    const server = this.#failover.current;
    const call = { request: () => request, deadline: Infinity, isUrgent: true, signal, limits };
    try {
      return await this.#attempt(server, call, timeoutMs);
    } catch (failure) {
      throw failure instanceof AttemptFailure ? unavailable(server.url, failure) : failure;
    }
  }

  /** Sends a batch of the combiner once. Each of its calls makes its own retries afterwards. */
  attemptBatch<T>(call: Call<T>): Promise<Tried<T>> {
    const timeoutMs = this.#failover.servers.length === 1 ? ATTEMPT_MAX_MS : ATTEMPT_FIRST_MS;
    return this.#ask(this.#failover.current, { ...call, isBatch: true }, timeoutMs);
  }

  closeIdleConnections(): void {
    for (const server of this.#failover.servers) server.closeIdleConnections();
  }

  async #attempt<T>(server: Server, call: Call<T>, timeoutMs: number): Promise<T> {
    return await this.#conclude(await this.#ask(server, call, timeoutMs));
  }

  /**
   * Returns the value of an attempt. Throws an AttemptFailure if the call should be retried, and
   * the application's error if the refusal is final.
   */
  async #conclude<T>({ credential, answer }: Tried<T>): Promise<T> {
    if (answer instanceof AttemptFailure) throw answer;
    if (answer.isOk) return answer.value;
    const { status, problem } = answer;
    const isRotated = status === 401 && (await this.#credential.reload()) !== credential;
    const isBusy = (status === 408 || status === 503) && !saysPolicyHasFailed(problem);
    if (isRotated || isBusy) throw new AttemptFailure("transient", detailOf(problem), { problem });
    throw refusalError(status, problem);
  }

  /**
   * Sends the request, with `ms` as its timeout, and tells `Failover` what the outcome shows about
   * the server. If a pooled connection turns out to be closed, it tries once more on a new
   * connection, because that failure says nothing about the server.
   */
  async #ask<T>(server: Server, call: Call<T>, ms: number, mayRedial = true): Promise<Tried<T>> {
    call.signal?.throwIfAborted();
    const credential = this.#credential.current();
    const request = call.request();
    const correlationId = randomUUID();
    // A grant's validity counts from this time, so the clock is read before the request is sent.
    // With a later reading, the client could rely on a lock that has expired in the service.
    const sent = now();
    const exchange = server.send(toHttp(request, call, ms, credential, correlationId));
    this.#probers.get(server)?.watch(exchange, Boolean(request.waitMs));
    if (call.limits) this.#outlastTimeout(server, exchange, call.limits);
    try {
      const response = await exchange.response;
      if (response.status === 407) call.onNoEffect?.();
      const answer = readAnswer(request, response, correlationId, sent);
      this.#isAddressPlausible = true;
      const nodeFailure = nodeFailureIn(request, answer);
      const isForwarded = "leasehold-leader" in response.headers;
      if (nodeFailure) this.#avoid(server, exchange, detailOf(nodeFailure));
      else if (!exchange.isOverdue) this.#failover.noteAnswer(server, !isForwarded);
      return { server, credential, answer };
    } catch (failure) {
      if (!(failure instanceof AttemptFailure)) throw failure;
      if (failure.kind !== "lasting") this.#isAddressPlausible = true;
      if (failure.kind === "stale" && mayRedial && !exchange.isOverdue) {
        this.#log.debug(`retry on a new connection: ${server.url}: ${failure.message}`);
        server.closeIdleConnections();
        if (!call.isBatch) return await this.#ask(server, call, ms, false);
      } else {
        this.#avoid(server, exchange, failure.message);
      }
      return { server, credential, answer: failure };
    }
  }

  /**
   * Lets an exchange stay open after its timeout, because a late answer still renews the locks. The
   * server counts as failed at the timeout, so a late failure is not counted again.
   */
  #outlastTimeout(server: Server, exchange: Exchange, limits: AttemptLimits<Error>): void {
    exchange.outlastTimeout((timeout) => {
      exchange.avoidAddress();
      // If this attempt is still connecting, the other connections are kept. Handshakes may just be
      // slow, and each connection that has got through one saves a later attempt that time.
      if (!exchange.isConnecting) server.dropConnections();
      this.#failover.noteFailure(server, timeout.message);
      limits.onOverdue(unavailable(server.url, timeout));
    });
  }

  /**
   * Turns away from a server that has failed. Its connections are dropped, because they may all
   * lead to the same dead node, while a new connection may reach another.
   */
  #avoid(server: Server, exchange: Exchange, why: string): void {
    exchange.closeConnection();
    if (exchange.isOverdue) return;
    exchange.avoidAddress();
    server.dropConnections();
    this.#failover.noteFailure(server, why);
  }
}

function toHttp<T>(
  request: ApiRequest<T>,
  call: Call<T>,
  attemptMs: number,
  credential: string,
  correlationId: string,
): HttpRequest {
  const { path, waitMs = 0 } = request;
  const { signal, onSend, isBackground, isUrgent = false, attemptMaxMs = ATTEMPT_MAX_MS } = call;
  const leftAfterWaitMs = Math.max(call.deadline - steadyNow() - waitMs, ATTEMPT_MIN_MS);
  const timeoutMs = Math.min(attemptMs, leftAfterWaitMs, attemptMaxMs);
  const usefulMs = Math.min(call.limits?.usefulMs ?? timeoutMs, ANNOUNCED_MAX_MS);
  const headers: HttpRequest["headers"] = {
    ...request.headers,
    "Content-Type": "application/json",
    "User-Agent": "leasehold-node",
    "Leasehold-Correlation-Id": correlationId,
    "Leasehold-Timeout-Ms": waitMs > 0 ? waitMs + AFTER_WAIT_MS : Math.ceil(usefulMs),
  };
  if (credential) headers.Authorization = `Bearer ${credential}`;
  const body = request.body ? JSON.stringify(request.body) : request.text;
  return { path, headers, body, waitMs, timeoutMs, isUrgent, isBackground, signal, onSend };
}

function nodeFailureIn<T>(request: ApiRequest<T>, answer: Answer<T>): Problem | undefined {
  const problems = answer.isOk ? request.problemsIn?.(answer.value) : [answer.problem];
  return problems?.find((problem) => NODE_FAILED.has(problem.code));
}

function unavailable(context: string, failure: AttemptFailure): Unavailable {
  const cause = failure.cause ?? failure;
  return new Unavailable(`${context}: ${failure.message}`, failure.problem, { cause });
}
