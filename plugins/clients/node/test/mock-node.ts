// An HTTP server that answers like a node, unless a test has said otherwise.

import { EventEmitter, once } from "node:events";
import http from "node:http";
import type { AddressInfo, Socket } from "node:net";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";

export const HOUR = 3_600_000;

type Route =
  | "acquire-lock"
  | "renew-lock"
  | "release-lock"
  | "withdraw"
  | "cancel-wait"
  | "batch"
  | "lock"
  | "livez";
type Rule = (call: Call) => void;

export interface Call {
  readonly route: Route;
  readonly request: http.IncomingMessage;
  readonly body: Record<string, unknown>;
  /** What a node would answer. */
  readonly usual: object;
  reply(status: number, body: unknown, headers?: http.OutgoingHttpHeaders): void;
}

export function problem(code: string, more: object = {}): object {
  return { type: `urn:leasehold:problem:${code}`, code, detail: code, ...more };
}

export function answer(status: number, body: unknown, headers?: http.OutgoingHttpHeaders): Rule {
  return (call) => call.reply(status, body, headers);
}

export const silence: Rule = () => {};

export function stall(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

export class MockNode {
  readonly calls: Call[] = [];
  readonly server = http.createServer((request, response) => {
    // A client that hangs up early has made no call.
    text(request).then(
      (body) => this.#serve(request, JSON.parse(body || "{}") as Call["body"], response),
      () => response.destroy(),
    );
  });
  readonly #events = new EventEmitter();
  readonly #rules = new Map<Route, Rule[]>();
  readonly #silenced = new Set<Socket>();
  #ttlMs = 0;

  static async start(t: TestContext): Promise<MockNode> {
    const node = new MockNode();
    await once(node.server.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      node.server.close();
      node.server.closeAllConnections();
    });
    return node;
  }

  get port(): number {
    return (this.server.address() as AddressInfo).port;
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  next(route: Route, ...rules: Rule[]): void {
    this.#rules.set(route, rules);
  }

  seen(route: Route): Call[] {
    return this.calls.filter((call) => call.route === route);
  }

  async until(route: Route, count = 1): Promise<Call> {
    while (this.seen(route).length < count) await once(this.#events, "call");
    return this.seen(route)[count - 1]!;
  }

  silenceConnections(): void {
    for (const call of this.calls) this.#silenced.add(call.request.socket);
  }

  #serve(request: http.IncomingMessage, body: Call["body"], response: http.ServerResponse): void {
    if (this.#silenced.has(request.socket)) return;
    const route = request.url!.split("?")[0]!.split("/").at(-1) as Route;
    const reply: Call["reply"] = (status, content, headers) => {
      response.writeHead(status, headers);
      response.end(typeof content === "string" ? content : JSON.stringify(content));
    };
    const call = { route, request, body, usual: this.#usualAnswer(route, body), reply };
    const rule = this.#rules.get(route)?.shift() ?? answer(200, call.usual);
    this.calls.push(call);
    rule(call);
    this.#events.emit("call");
  }

  #usualAnswer(route: Route, body: Call["body"]): object {
    switch (route) {
      case "acquire-lock":
        this.#ttlMs = body.ttl_ms as number;
        return { ...body, token: this.calls.length + 1, valid_for_ms: this.#ttlMs };
      case "renew-lock":
        return { valid_for_ms: this.#ttlMs };
      case "release-lock":
        return { released: true };
      case "withdraw":
        return { request_id: body.request_id, was: "unknown" };
      case "cancel-wait":
        return { cancelled: true };
      case "lock":
        return { resource: "r", holders: [] };
      case "livez":
        return {};
      case "batch": {
        const operations = body.operations as Call["body"][];
        return { results: operations.map((operation) => this.#usualResult(operation)) };
      }
    }
  }

  #usualResult(operation: Call["body"]): object {
    switch (operation.op) {
      case "acquire":
        return { status: 200, grant: this.#usualAnswer("acquire-lock", operation) };
      case "renew":
        return { status: 200, renewed: { valid_for_ms: this.#ttlMs } };
      default:
        return { status: 200, released: { released: true } };
    }
  }
}
