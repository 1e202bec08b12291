// The routes of the HTTP API: an `ApiRequest` for each, with its body and the reader of its answer.
//
// A gateway or a proxy may answer with JSON of its own, or deliver the answer to another request.
// If the client believed such an answer, the application could work under a lock that it does not
// hold. So each reader checks that the answer has the fields of its route, and names the lock,
// client or token that was asked for.
//
// A batch is one request that carries several operations. The keeper, which renews the client's
// locks, sends renewals in a plain batch. The application's concurrent acquires and
// releases go in an independent batch (see combiner.ts), in which each operation gets a status of
// its own. docs/api.md describes the routes.

import type { Instant } from "../clock.js";
import { Denied, NotAcquired, type Problem, Unavailable } from "../errors.js";
import {
  detailOf,
  type Grant,
  type GrantId,
  type Holder,
  type Job,
  type Mode,
  type Operation,
  type Outcome,
  type Report,
  TtlRefused,
} from "../service.js";
import type { HttpResponse } from "./exchange.js";
import { AttemptFailure, kindOfStatus, ProxyLoginRefused, RouteRefused } from "./failure.js";

const PROBLEM_TYPE = "urn:leasehold:problem:";
/** What a gateway that passes on only some routes answers for the others. */
const UNLISTED_STATUSES = [403, 404, 405];
/**
 * The status of an operation in an independent batch that would have had to wait. Nothing was done,
 * and the operation must be sent again as a request of its own.
 */
const CONTINUE_ALONE = 307;
const UPGRADE_FIRST =
  "the cluster cannot run jobs yet: upgrade every node, " +
  "and wait until `leasehold cluster status` shows command version 9";

type Json = Readonly<Record<string, unknown>>;

export interface AcquireBody {
  readonly client_id: string;
  readonly request_id: string;
  readonly resource: string;
  readonly mode: Mode;
  readonly permits?: number;
  readonly ttl_ms: number;
  readonly hold_target_ms?: number;
  readonly metadata?: Readonly<Record<string, string>>;
  readonly holding?: readonly GrantId[];
  readonly job?: Job;
  readonly wait_ms?: number;
  readonly keep_place?: boolean;
  readonly shed_early?: boolean;
}

export interface ApiRequest<T> {
  readonly path: string;
  /** A request with neither `body` nor `text` is a GET. */
  readonly body?: object;
  /** The body, already encoded as JSON, in place of `body`. */
  readonly text?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly waitMs?: number;
  /** Whether an answer refuses the route itself. The call then throws a RouteRefused. */
  isRefused?(status: number, json: Json): boolean;
  /**
   * Reads an answer with the status 200. Returns undefined if the answer lacks the fields of the
   * route. `sent` is when the request was sent. A grant's validity, the time for which the client
   * may rely on it, counts from then.
   */
  read(json: Json, sent: Instant): T | undefined;
  /** The refusals of single operations inside a batch's answer, which may show a failing node. */
  problemsIn?(value: T): Problem[];
}

export type Answer<T> =
  | { readonly isOk: true; readonly value: T }
  | { readonly isOk: false; readonly status: number; readonly problem: Problem };

/**
 * A call in an independent batch: its operation as JSON, and the request that it would be alone,
 * whose `read` checks its result.
 */
export type BatchedCall = { readonly text: string; readonly request: ApiRequest<unknown> };

/**
 * The result of one call in an independent batch. "alone" means that the node has done nothing, and
 * the call must be sent as a request of its own. "held" means the same, because the lock is held.
 * "unreadable" means that the result is missing or malformed.
 */
export type Result = Answer<unknown> | "alone" | "held" | "unreadable";

export function acquireRequest(body: AcquireBody): ApiRequest<Grant> {
  const read = (json: Json, sent: Instant) => readGrant(json, body, sent);
  return { path: "/v1/acquire-lock", body, waitMs: body.wait_ms, read };
}

/**
 * The run of a job always has its outcome in the body. Any other grant reports only a failure, and
 * in a header, because a node of release 0.8.0 would refuse the field and leave the lock held.
 */
export function releaseRequest({ resource, token }: GrantId, report?: Report): ApiRequest<boolean> {
  const path = "/v1/release-lock";
  const read = (json: Json) => asBoolean(json.released);
  if (report?.isRun) {
    const success = report.waivesAtLeast ? undefined : "succeeded";
    const outcome = report.hasFailed ? "failed" : success;
    const at_least_ms = report.waivesAtLeast ? 0 : undefined;
    return { path, body: { resource, token, outcome, at_least_ms }, read };
  }
  const headers = report?.hasFailed ? { "Work-Outcome": "failed" } : undefined;
  return { path, body: { resource, token }, headers, read };
}

export function withdrawRequest({
  client_id,
  request_id,
  resource,
}: AcquireBody): ApiRequest<true> {
  return {
    path: "/v1/withdraw",
    body: { client_id, request_id, resource },
    isRefused: saysRouteIsUnknown,
    read(json) {
      // A gateway that echoes the request's body would have the id, but not the field `was`.
      if (!isText(json.request_id) || !isText(json.was)) return undefined;
      if (json.request_id !== request_id) throw misdelivered("request_id");
      return true;
    },
  };
}

export function cancelWaitRequest({ client_id, request_id }: AcquireBody): ApiRequest<boolean> {
  const read = (json: Json) => asBoolean(json.cancelled);
  return { path: "/v1/cancel-wait", body: { client_id, request_id }, read };
}

export function holdersRequest(resource: string): ApiRequest<Holder[]> {
  return {
    path: `/v1/lock?resource=${encodeURIComponent(resource)}`,
    read(json) {
      if (!isText(json.resource) || !Array.isArray(json.holders)) return undefined;
      if (json.resource !== resource) throw misdelivered("resource");
      const holders = json.holders.map(readHolder);
      return holders.every((holder) => holder !== undefined) ? holders : undefined;
    },
  };
}

/** A renewal as a request of its own. */
export function singleRequest({ resource, token }: Operation): ApiRequest<Outcome[]> {
  const read = (json: Json, sent: Instant) => {
    // A misdelivered answer to an acquire has a validity too, and must not pass for this renewal.
    if (isCount(json.token) && json.token !== token) throw misdelivered("token");
    const outcome = readOutcome({ renewed: json }, sent);
    return outcome && [outcome];
  };
  return { path: "/v1/renew-lock", body: { resource, token }, read };
}

export function batchRequest(operations: readonly Operation[]): ApiRequest<Outcome[]> {
  return {
    path: "/v1/batch",
    body: { operations },
    isRefused,
    read({ results }, sent) {
      if (!Array.isArray(results) || results.length !== operations.length) return undefined;
      const outcomes = results.map((result) => readOutcome(result, sent));
      return outcomes.every((outcome) => outcome !== undefined) ? outcomes : undefined;
    },
    problemsIn: (outcomes) => outcomes.flatMap((it) => (it.kind === "failed" ? [it.problem] : [])),
  };
}

export function independentRequest(operations: readonly BatchedCall[]): ApiRequest<Result[]> {
  return {
    path: "/v1/batch",
    text: `{"independent":true,"operations":[${operations.map(({ text }) => text).join(",")}]}`,
    isRefused,
    read({ results }, sent) {
      const isComplete = Array.isArray(results) && results.length === operations.length;
      return operations.map((it, at) => readResult(isComplete && results[at], it.request, sent));
    },
    problemsIn: (all) => all.flatMap((it) => (typeof it === "string" || it.isOk ? [] : it.problem)),
  };
}

/**
 * Returns Leasehold's answer to the request, which may be a refusal. Throws an AttemptFailure if
 * the response is not from Leasehold or belongs to another request, and a RouteRefused if it
 * refuses the route.
 */
export function readAnswer<T>(
  request: ApiRequest<T>,
  response: HttpResponse,
  correlationId: string,
  sent: Instant,
): Answer<T> {
  const { status, headers, text } = response;
  // The service echoes the request's correlation id. An answer without the echo is accepted,
  // because a gateway may strip the header.
  const echo = headers["leasehold-correlation-id"];
  if (echo !== undefined && echo !== correlationId) {
    throw new AttemptFailure(
      "transient",
      "the answer belongs to another request: " +
        "check any proxy or cache between the client and the server",
    );
  }
  if (status === 407) throw new ProxyLoginRefused();
  const json = parse(text);
  if (request.isRefused?.(status, json)) throw new RouteRefused(status);
  if (status === 200) {
    const value = request.read(json, sent);
    if (value !== undefined) return { isOk: true, value };
  } else if (isProblem(json)) {
    return { isOk: false, status, problem: json };
  }
  const message = `the answer (HTTP ${status}) is not from Leasehold`;
  const problem = { retry_after_ms: retryAfterMs(headers["retry-after"], sent) };
  throw new AttemptFailure(kindOfStatus(status), message, { problem });
}

/** The error that the application gets for a final refusal by Leasehold. */
export function refusalError(status: number, problem: Problem): Error {
  const detail = detailOf(problem);
  // Either the node does not know the field, or the cluster's upgrade is not finished.
  if (problem.field === "job") return new RangeError(UPGRADE_FIRST);
  if ([401, 403].includes(status)) return new Denied(detail, problem);
  if ([409, 410, 429].includes(status)) return new NotAcquired(detail, problem);
  if (status === 400 && problem.field === "ttl_ms" && isText(problem.allowed)) {
    return new TtlRefused(detail, problem.allowed);
  }
  if ([400, 413, 422].includes(status)) return new RangeError(detail);
  return new Unavailable(detail, problem);
}

function misdelivered(field: string): AttemptFailure {
  return new AttemptFailure("transient", `the answer is for another ${field}`);
}

function saysRouteIsUnknown(status: number, json: Json): boolean {
  return isProblem(json) ? json.code === "not_found" : UNLISTED_STATUSES.includes(status);
}

/**
 * Whether a batch was refused as such, so that single requests may succeed. A gateway answers so if
 * it does not know the route, or limits the size of a body.
 */
function isRefused(status: number, json: Json): boolean {
  if (status === 200) return !Array.isArray(json.results);
  // A gateway may ask for a login on every route that it does not know. Leasehold's own 401 would
  // meet a single request too.
  if (status === 401) return !isProblem(json);
  return status === 501 || kindOfStatus(status) === "lasting";
}

function readResult(result: unknown, request: ApiRequest<unknown>, sent: Instant): Result {
  const { status, held, problem, grant, released } = asObject(result);
  if (status === CONTINUE_ALONE) return held === true ? "held" : "alone";
  if (isCount(status) && isProblem(problem)) return { isOk: false, status, problem };
  const value = status === 200 ? request.read(asObject(grant ?? released), sent) : undefined;
  return value === undefined ? "unreadable" : { isOk: true, value };
}

function readGrant(json: Json, asked: AcquireBody, sent: Instant): Grant | undefined {
  const { token, ttl_ms, valid_for_ms } = json;
  if (!isCount(token) || !isCount(ttl_ms) || !isCount(valid_for_ms)) return undefined;
  const echoed = ["resource", "client_id", "mode"] as const;
  if (!echoed.every((field) => isText(json[field]))) return undefined;
  const wrong = echoed.find((field) => json[field] !== asked[field]);
  if (wrong) throw new AttemptFailure("transient", `the answer is a grant for another ${wrong}`);
  const validity = { from: sent, ms: valid_for_ms };
  const grant = { resource: asked.resource, token, mode: asked.mode, ttlMs: ttl_ms, validity };
  if (asked.permits === undefined) return grant;
  const { slot } = json;
  return isCount(slot) && slot < asked.permits ? { ...grant, slot } : undefined;
}

function readHolder(holder: unknown): Holder | undefined {
  const { client_id, token, mode, metadata } = asObject(holder);
  const pairs = asObject(metadata);
  if (!isText(client_id) || !isCount(token)) return undefined;
  if (mode !== "exclusive" && mode !== "shared") return undefined;
  if (!Object.values(pairs).every(isText)) return undefined;
  return { clientId: client_id, token, mode, metadata: pairs as Holder["metadata"] };
}

function readOutcome(result: unknown, sent: Instant): Outcome | undefined {
  const { problem, renewed } = asObject(result);
  if (isProblem(problem)) return { kind: "failed", problem };
  const ms = asObject(renewed).valid_for_ms;
  return isCount(ms) ? { kind: "renewed", validity: { from: sent, ms } } : undefined;
}

function isProblem(value: unknown): value is Problem {
  const json = asObject(value);
  const holders = json.holders ?? [];
  return (
    isText(json.type) &&
    json.type.startsWith(PROBLEM_TYPE) &&
    isText(json.code) &&
    isText(json.detail ?? "") &&
    isCount(json.retry_after_ms ?? 0) &&
    Array.isArray(holders) &&
    holders.every((holder) => isText(asObject(holder).client_id))
  );
}

/** Reads the header Retry-After, which has either seconds or a date. */
function retryAfterMs(header: string | undefined, sent: Instant): number {
  if (header === undefined) return 0;
  const seconds = Number(header);
  const ms = Number.isFinite(seconds) ? seconds * 1000 : Date.parse(header) - sent.wall;
  return ms > 0 ? ms : 0;
}

function parse(text: string): Json {
  try {
    return asObject(JSON.parse(text));
  } catch {
    return {};
  }
}

function asObject(value: unknown): Json {
  return typeof value === "object" && value !== null ? (value as Json) : {};
}

function asBoolean(value: unknown): boolean | undefined {
  return typeof value === "boolean" ? value : undefined;
}

function isText(value: unknown): value is string {
  return typeof value === "string";
}

function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}
