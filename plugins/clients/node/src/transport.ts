// Calls to the servers: connections, the credential, failover and retries.

import { readFileSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import http from "node:http";
import https from "node:https";
import { setTimeout as delay } from "node:timers/promises";
import { type Instant, now } from "./clock.js";
import { type Problem, refusal, Unavailable } from "./errors.js";

export const ATTEMPT_MAX = 5000;
/** A probe's pause and its time-out. Both fit into the 3 s that a place in line outlives its node. */
const PROBE = 1000;
/** How long the search for the leader passes over a server that has failed. */
const AVOID = 30_000;
const OTHER_SERVER = ["no_leader", "outcome_unknown", "shutting_down", "not_ready", "storage_full"];
/** A policy has failed on this very request. Repeats would get the caller held back. */
const POLICY_FAILED = ["trap", "cpu", "memory", "stack", "bad_value", "held_back"];

export type Body = Record<string, unknown> & { wait_ms?: number };
export type Answer<T> = { value: T; sent: Instant };

/** An attempt that is worth repeating. */
class Transient extends Unavailable {}

interface Server {
  readonly url: string;
  readonly agent: http.Agent;
  failed: number;
  readonly waits: Set<http.ClientRequest>;
  isProbed: boolean;
}

/** Rejects with the signal's own reason. */
export const sleep = (ms: number, signal?: AbortSignal): Promise<void> =>
  delay(ms, undefined, { signal }).catch(() => signal?.throwIfAborted());

export class Credential {
  #text: string;
  #file: string | undefined;
  #readAt = performance.now();

  constructor(text: string | undefined, file: string | undefined) {
    this.#file = text ? undefined : file;
    // `trim` removes a byte order mark too.
    this.#text = (this.#file ? readFileSync(this.#file, "utf8") : (text ?? "")).trim();
    if (!(this.#file ? /^[!-~]+$/ : /^[!-~]*$/).test(this.#text)) {
      throw new RangeError(`${this.#file ?? "the credential"} is not one word of ASCII`);
    }
  }

  /** Never waits for the file. */
  get text(): string {
    if (performance.now() - this.#readAt > 5000) void this.read();
    return this.#text;
  }

  /** A file that cannot be read now leaves the last text in use. */
  async read(): Promise<string> {
    this.#readAt = performance.now();
    try {
      if (this.#file && (await stat(this.#file)).isFile()) {
        const text = (await readFile(this.#file, "utf8")).trim();
        if (/^[!-~]+$/.test(text)) this.#text = text;
      }
    } catch {}
    return this.#text;
  }
}

export class Transport {
  #servers: Server[];
  #current: Server;
  #credential: Credential;

  constructor(urls: string[], credential: Credential, tls: https.AgentOptions) {
    this.#servers = urls.map((url) => {
      if (!/^https?:\/\/[^@?#]+$/i.test(url) || url.split("://").length > 2 || !URL.canParse(url)) {
        throw new RangeError(`"${url.replace(/\/\/.*@/, "//...@")}" is not a URL like http://127.0.0.1:7070`);
      }
      const Agent = /^https/i.test(url) ? https.Agent : http.Agent;
      const agent = new Agent({ ...tls, keepAlive: true, maxFreeSockets: 64, noDelay: true });
      return { url: url.replace(/\/+$/, ""), agent, failed: -Infinity, waits: new Set(), isProbed: false };
    });
    if (!this.#servers[0]) throw new RangeError("no server is named");
    this.#current = this.#servers[0];
    this.#credential = credential;
  }

  /** Repeats a request that is safe to repeat. */
  async call<T>(path: string, body: () => Body, deadline: number, signal?: AbortSignal): Promise<Answer<T>> {
    const count = this.#servers.length;
    for (let failures = 1; ; failures++) {
      // With several servers it starts short, so that a frozen one leaves time for the others.
      const rounds = Math.min(Math.floor((failures - 1) / count), 4);
      const patience = count === 1 ? ATTEMPT_MAX : Math.min(1000 * 2 ** rounds, ATTEMPT_MAX);
      const [server, left] = [this.#current, Math.max(deadline - performance.now(), 50)];
      try {
        return await this.attempt<T>(path, body(), Math.min(patience, left), signal);
      } catch (failure) {
        if (!(failure instanceof Transient)) throw failure;
        const isUntried = this.#current !== server && failures % count !== 0;
        const pause = isUntried ? 0 : failure.retryAfterMs + Math.random() * 30 * 2 ** rounds;
        if (performance.now() + pause >= deadline) {
          throw new Unavailable(`no server could serve: ${failure.message}`, failure.problem);
        }
        await sleep(pause, signal);
      }
    }
  }

  async attempt<T>(path: string, body: Body, patience: number, signal?: AbortSignal): Promise<Answer<T>> {
    const [server, credential, wait] = [this.#current, this.#credential.text, body.wait_ms ?? 0];
    const headers = {
      "Content-Type": "application/json",
      "User-Agent": "leasehold-node",
      "Leasehold-Timeout-Ms": wait ? wait + 250 : Math.ceil(patience),
      ...(credential && { Authorization: `Bearer ${credential}` }),
    };
    // An earlier start of the validity is safe, and a later one is not.
    const [data, sent] = [JSON.stringify(body), now()];
    const request = send(server, path, { method: "POST", headers, signal });
    if (wait) this.#probeDuring(server, request);
    const [response, text] = await exchange(request, data, wait + patience).catch((error: Error) => {
      signal?.throwIfAborted();
      this.#leave(server, true);
      throw new Transient(`${server.url}: ${error.message || ("code" in error && error.code)}`);
    });
    const [status, value] = [response.statusCode ?? 0, parse(text)];
    if (!value || (status !== 200 && !value.code)) {
      this.#leave(server, true);
      const Kind = [429, 502, 503, 504].includes(status) ? Transient : Unavailable;
      const problem = { retry_after_ms: Number(response.headers["retry-after"]) * 1000 || 0 };
      throw new Kind(`${server.url}: the answer, ${status}, is not from Leasehold`, problem);
    }
    const hasFailed = OTHER_SERVER.includes(value.code ?? "");
    if (hasFailed || response.headers["leasehold-leader"]) this.#leave(server, hasFailed);
    if (status === 200) return { value: value as T, sent };
    const isNew = status === 401 && (await this.#credential.read()) !== credential;
    if (isNew || ([408, 503].includes(status) && !POLICY_FAILED.includes(value.reason ?? ""))) {
      throw new Transient(value.detail ?? "", value);
    }
    throw refusal(status, value);
  }

  /** Goes on to the next server. One that has forwarded a request does not lead. */
  #leave(server: Server, hasFailed: boolean): void {
    if (hasFailed) server.failed = performance.now();
    if (this.#current !== server) return;
    const [at, longAgo] = [this.#servers.indexOf(server) + 1, performance.now() - AVOID];
    const ring = [...this.#servers.slice(at), ...this.#servers.slice(0, at)];
    this.#current = ring.reduce((best, it) => (Math.max(it.failed, longAgo) < best.failed ? it : best));
  }

  /** A wait is silent, and so is a frozen server. One loop tells them apart for all. */
  #probeDuring(server: Server, wait: http.ClientRequest): void {
    server.waits.add(wait.once("close", () => server.waits.delete(wait)));
    if (this.#servers.length === 1 || server.isProbed) return;
    server.isProbed = true;
    void (async () => {
      while ((await delay(PROBE, true, { ref: false })) && server.waits.size) {
        await exchange(send(server, "/livez", {}), "", PROBE).catch((error: Error) => {
          if (error instanceof Silence) for (const one of server.waits) one.destroy(error);
        });
      }
      server.isProbed = false;
    })();
  }
}

class Silence extends Error {}

const send = ({ url, agent }: Server, path: string, options: http.RequestOptions): http.ClientRequest =>
  (agent instanceof https.Agent ? https : http).request(url + path, { ...options, agent });

function exchange(request: http.ClientRequest, data: string, ms: number) {
  const timer = setTimeout(() => request.destroy(new Silence(`no answer within ${Math.round(ms)} ms`)), ms);
  return new Promise<[http.IncomingMessage, string]>((resolve, reject) => {
    request.on("error", reject).on("response", (response) => {
      let text = "";
      response.setEncoding("utf8").on("error", reject);
      response.on("data", (chunk: string) => {
        if ((text += chunk).length > 1 << 22) request.destroy(new Error("the answer is too long"));
      });
      response.on("end", () => resolve([response, text]));
    });
    request.end(data);
  }).finally(() => clearTimeout(timer));
}

function parse(text: string): Problem | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value ? value : undefined;
  } catch {
    return undefined;
  }
}
