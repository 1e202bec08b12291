// Each request is made in the context of its caller, and shared work in nobody's.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import http from "node:http";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { answer, type Call, HOUR, MockNode, silence } from "./mock-node.js";

const trace = new AsyncLocalStorage<string>();

/** Patches the requests as a tracing library does. */
function instrument(t: TestContext): void {
  const { request } = http;
  t.mock.method(http, "request", (options: http.RequestOptions) => {
    const headers = { ...options.headers, trace: trace.getStore() ?? "nobody" };
    return request({ ...options, headers });
  });
}

function traceOf({ request }: Call): unknown {
  return request.headers.trace;
}

test("retries and releases have their caller's context, and a renewal has none", async (t) => {
  instrument(t);
  const node = await MockNode.start(t);
  const dueAtOnce = (call: Call) => call.reply(200, { ...call.usual, valid_for_ms: HOUR / 2 });
  node.next("acquire-lock", answer(502, ""), dueAtOnce);
  const client = new Client({ servers: node.url });
  const renewed = () => node.until("renew-lock");
  const work = (name: string) => client.request(name, { ttlMs: HOUR }, renewed);
  await Promise.all(["first", "second"].map((name) => trace.run(name, work, name)));
  for (const call of node.calls) {
    assert.equal(traceOf(call), call.route === "renew-lock" ? "nobody" : call.body.resource);
  }
});

test("the probe that all waits share has none", async (t) => {
  instrument(t);
  const node = await MockNode.start(t);
  node.next("acquire-lock", silence);
  const client = new Client({ servers: [node.url, `${node.url}/second`] });
  const ended = assert.rejects(trace.run("first", () => client.acquire("r", { waitMs: HOUR })));
  const probe = await node.until("livez");
  await client.close();
  await ended;
  assert.equal(traceOf(probe), "nobody");
});

test("a clean-up has its caller's context, and its repeat has none", async (t) => {
  instrument(t);
  const node = await MockNode.start(t);
  node.next("acquire-lock", answer(502, ""), answer(404, ""));
  node.next("withdraw", answer(400, ""));
  const client = new Client({ servers: node.url });
  await assert.rejects(trace.run("first", () => client.acquire("r")));
  await trace.run("second", () => client.close({ timeoutMs: 60_000 }));
  const cleanUps = node.seen("withdraw");
  assert.equal(traceOf(cleanUps[0]!), "first");
  assert.equal(traceOf(cleanUps.at(-1)!), "nobody");
});
