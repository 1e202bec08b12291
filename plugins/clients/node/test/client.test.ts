// Deadlines, deadlocks, the shutdown, the log and the options.

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { test } from "node:test";
import { inspect } from "node:util";
import { Client, type Logger, NotAcquired, type Unavailable } from "../src/index.js";
import { answer, HOUR, MockNode, problem, silence } from "./mock-node.js";

const LONG = { ttlMs: HOUR, waitMs: HOUR };
const LONG_CLOSE = { timeoutMs: 60_000 };

function recorder(lines: string[]): Logger {
  return {
    debug: () => {},
    info: (line) => lines.push(`info ${line}`),
    warn: (line) => lines.push(`warn ${line}`),
  };
}

test("an abort returns before the clean-up, and close waits for that", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", silence);
  const client = new Client({ servers: node.url });
  const cancel = new AbortController();
  const waiting = client.acquire("r", { ...LONG, signal: cancel.signal });
  await node.until("acquire-lock");
  cancel.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  assert.equal(node.calls.length, 1);
  assert.equal(getEventListeners(cancel.signal, "abort").length, 0);
  assert.ok(await client.close(LONG_CLOSE));
  assert.equal(node.seen("withdraw").length, 1);
});

test("a request that was never sent needs no clean-up", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const refused = assert.rejects(client.acquire("r"), { name: "Unavailable" });
  assert.ok(await client.close(LONG_CLOSE));
  await refused;
  assert.equal(node.calls.length, 0);
});

test("holding sends the guards that are still held", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  await using held = await client.acquire("a", LONG);
  const released = await client.request("b", LONG, (guard) => guard);
  await client.request("b", { ...LONG, holding: [held, released] }, () => {});
  assert.deepEqual(node.seen("acquire-lock")[2]!.body.holding, [{ resource: "a", token: 1 }]);
});

test("close reports a failed release, and the log has one line for it", async (t) => {
  const node = await MockNode.start(t);
  node.next("release-lock", answer(403, problem("forbidden", { detail: "two\nlines" })));
  const lines: string[] = [];
  const client = new Client({ servers: node.url, logger: recorder(lines) });
  const release = (await client.acquire("r", LONG)).release();
  assert.equal(await client.close(LONG_CLOSE), false);
  await release;
  assert.match(lines.join("\n"), /^warn .*releasing the lock "r" failed.*two lines$/);
});

test("an outage is logged once, and so are locks that are lost together", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", answer(502, ""), answer(502, ""));
  const lines: string[] = [];
  const client = new Client({ servers: node.url, logger: recorder(lines) });
  for (const name of "abc") await client.acquire(name, LONG);
  await client.close({ timeoutMs: 0 });
  assert.deepEqual(lines, [
    `warn leasehold: requests to the server ${node.url} are failing: ` +
      "the answer (HTTP 502) is not from Leasehold",
    `info leasehold: ${node.url} is back`,
    'warn leasehold: the lock "a" is lost: the client is closing (and 2 more locks)',
    'warn leasehold: the lock "a" may stay held until its TTL expires (and 2 more locks)',
  ]);
});

test("a logger that throws fails no call", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", answer(502, ""));
  const logger = { debug: assert.fail, info: assert.fail, warn: assert.fail };
  assert.equal(await new Client({ servers: node.url, logger }).request("r", {}, () => 7), 7);
});

test("an error keeps its cause, and shows no secret", async (t) => {
  const node = await MockNode.start(t);
  node.next("release-lock", answer(410, problem("grant_ended")));
  const client = new Client({ servers: node.url, credential: "hunter2" });
  await assert.rejects(
    client.request("r", LONG, () => {}),
    (error: Error) => error.cause instanceof NotAcquired,
  );
  node.next("acquire-lock", answer(404, "no route for Bearer hunter2"));
  await assert.rejects(client.acquire("r"), (error: Unavailable) => {
    assert.doesNotMatch(inspect([error, client], { depth: null }), /hunter2/);
    return error.cause instanceof Error;
  });
  await client.close(LONG_CLOSE);
});

test("a proxy gets absolute URLs and its login", async (t) => {
  const node = await MockNode.start(t);
  const proxy = await MockNode.start(t);
  const client = new Client({
    servers: `${node.url}/base/`,
    proxy: `http://me:p%40ss@127.0.0.1:${proxy.port}`,
  });
  await client.request("r", {}, () => {});
  const { url, headers } = proxy.calls[0]!.request;
  assert.equal(url, `${node.url}/base/v1/acquire-lock`);
  assert.equal(headers.host, `127.0.0.1:${node.port}`);
  assert.equal(headers["proxy-authorization"], `Basic ${btoa("me:p@ss")}`);
});

test("https to a plain port is not retried", async (t) => {
  const node = await MockNode.start(t);
  let connections = 0;
  node.server.on("connection", () => (connections += 1));
  const client = new Client({ servers: `https://127.0.0.1:${node.port}` });
  await assert.rejects(client.acquire("r"), /Unavailable: .*use http:\/\//);
  assert.equal(connections, 1);
});

test("a job that would deadlock is not free", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  await using held = await client.acquire("r", LONG);
  const job = { ...LONG, atLeastMs: 0, holding: [held] };
  assert.equal(await client.runIfFree("r", job, () => {}), false);
  node.next("acquire-lock", answer(409, problem("would_deadlock")));
  assert.equal(await client.runIfFree("other", job, () => {}), false);
});

test("a refused tunnel ends even an endless wait", async (t) => {
  const proxy = await MockNode.start(t);
  proxy.server.on("connect", (_, socket) => socket.end("HTTP/1.1 407 No\r\n\r\n"));
  const client = new Client({ servers: `https://127.0.0.1:${proxy.port}`, proxy: proxy.url });
  await assert.rejects(client.acquire("r", { waitMs: Infinity }), /the proxy refuses the login/);
});

test("an abort closes a tunnel that is still being opened", { timeout: 60_000 }, async (t) => {
  const proxy = await MockNode.start(t);
  const client = new Client({ servers: `https://127.0.0.1:${proxy.port}`, proxy: proxy.url });
  const cancel = new AbortController();
  const waiting = client.acquire("r", { signal: cancel.signal });
  const [, socket] = await once(proxy.server, "connect");
  t.after(() => socket.destroy());
  cancel.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await once(socket.resume(), "end");
});

test("bad input is named, and nothing is sent", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const acquire = (options: object) => client.acquire("r", options);
  await assert.rejects(acquire({ ttl: 1 }), /RangeError: the option "ttl" is unknown/);
  await assert.rejects(acquire({ ttlMs: "5s" }), /RangeError: ttlMs is '5s'/);
  const job = client.runIfFree("r", { atLeastMs: "5" as never }, () => {});
  await assert.rejects(job, /RangeError: atLeastMs is '5'/);
  assert.throws(() => new Client({ timeoutMs: "5" as never }), /RangeError: timeoutMs is '5'/);
  await assert.rejects(acquire({ waitMs: NaN }), /RangeError: waitMs is NaN/);
  await assert.rejects(acquire({ holding: ["a"] }), /TypeError: holding is \[ 'a' \]/);
  await assert.rejects(client.runIfFree("r", { atLeastMs: 1 }, null as never), TypeError);
  await assert.rejects(client.close(5 as never), /TypeError: .*close\(5\)/);
  assert.throws(() => new Client({ logger: console.log as never }), TypeError);
  assert.throws(() => new Client({ proxy: "me:secret@proxy:1" }), /the proxy "...@proxy:1"/);
  assert.equal(node.calls.length, 0);
});

test("an application's subclass of an error has its own name", () => {
  class Busy extends NotAcquired {}
  assert.equal(new Busy("busy").name, "Busy");
});

test("a logger that rejects does no harm", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", (call) => call.reply(502, ""));
  const fail = t.mock.fn(() => Promise.reject(new Error("the log is full")));
  const client = new Client({ servers: node.url, logger: { debug: fail, info: fail, warn: fail } });
  await client.request("r", {}, () => {});
  assert.ok(fail.mock.callCount() > 0);
});

test("request and runIfFree go through acquire", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const acquire = t.mock.method(client, "acquire");
  await client.request("a", {}, () => {});
  await client.runIfFree("b", { atLeastMs: HOUR }, () => {});
  await client.close();
  assert.equal(acquire.mock.callCount(), 2);
  assert.equal(node.seen("release-lock").length, 2);
});

test("a proxy's port 0 is refused, and a password with a comma is hidden", () => {
  assert.throws(() => new Client({ proxy: "http://proxy:0" }), /proxy:0/);
  assert.throws(() => new Client({ servers: "http://me:secret,x@locks" }), /\/\.{3}@locks/);
});
