// The application's own headers.

import assert from "node:assert/strict";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { test } from "node:test";
import { Client, type ClientOptions, Unavailable } from "../src/index.js";
import { answer, type Call, HOUR, MockNode, silence } from "./mock-node.js";

const KEY = { "X-Api-Key": "secret" };

test("every request has them, as they were at the construction", async (t) => {
  const node = await MockNode.start(t);
  const dueAtOnce = (call: Call) => call.reply(200, { ...call.usual, valid_for_ms: HOUR / 2 });
  node.next("acquire-lock", dueAtOnce, silence);
  const headers = { ...KEY };
  const client = new Client({ servers: [node.url, `${node.url}/second`], headers });
  headers["X-Api-Key"] = "changed";
  await client.request("r", { ttlMs: HOUR }, () => node.until("renew-lock"));
  await client.leader("r");
  const ended = assert.rejects(client.acquire("r", { waitMs: HOUR }));
  await node.until("livez");
  await client.close({ timeoutMs: 60_000 });
  await ended;
  const routes = new Set(node.calls.map(({ route }) => route));
  const expected = ["acquire-lock", "renew-lock", "release-lock", "lock", "livez", "withdraw"];
  assert.deepEqual(routes, new Set(expected));
  for (const { request } of node.calls) assert.equal(request.headers["x-api-key"], "secret");
});

test("a redirect does not take them to another host", async (t) => {
  const node = await MockNode.start(t);
  const other = await MockNode.start(t);
  node.next("lock", answer(307, "", { Location: `${other.url}/v1/lock` }));
  await assert.rejects(new Client({ servers: node.url, headers: KEY }).leader("r"), Unavailable);
  assert.equal(other.calls.length, 0);
});

test("a proxy's tunnel is opened without them", async (t) => {
  const proxy = await MockNode.start(t);
  const servers = `https://127.0.0.1:${proxy.port}`;
  const client = new Client({ servers, proxy: proxy.url, headers: KEY });
  const refused = assert.rejects(client.leader("r"));
  const [connect, socket] = (await once(proxy.server, "connect")) as [IncomingMessage, Socket];
  socket.end("HTTP/1.1 407 No\r\n\r\n");
  await refused;
  assert.equal(connect.headers["x-api-key"], undefined);
});

test("a bad header is named at the construction, without its value", () => {
  const cases: [unknown, RegExp][] = [
    [{ Key: "secret\r\nOther: x" }, /the value of the header "Key" is not one line/],
    [{ Key: "secret ü" }, /the value of the header "Key" is not one line/],
    [{ Key: undefined }, /the value of the header "Key" must be a string, not undefined/],
    [{ "Key: secret": "" }, /"Key:...", which is not the name/],
    [{ "": "secret" }, /"", which is not the name/],
    [{ Key: "secret", key: "secret" }, /"key" twice/],
    [{ "content-LENGTH": "secret" }, /"content-LENGTH", which only the client/],
    [{ "Work-Outcome": "secret" }, /"Work-Outcome", which only the client/],
    [{ Baggage: "secret".repeat(3000) }, /18007 bytes, and may have at most 16384/],
    ["Key: secret", /must be a plain object/],
    [new Headers(KEY), /must be a plain object/],
    [Promise.resolve(KEY), /must be a plain object/],
  ];
  for (const [headers, message] of cases) {
    assert.throws(
      () => new Client({ headers } as ClientOptions),
      (error: Error) => message.test(error.message) && !error.message.includes("secret"),
    );
  }
});

test("no header of the client can be set", async (t) => {
  const node = await MockNode.start(t);
  const proxy = node.url.replace("//", "//me:password@");
  const options = { servers: node.url, credential: "word", proxy };
  await new Client(options).release("r", 1);
  for (const name of Object.keys(node.calls[0]!.request.headers)) {
    assert.throws(() => new Client({ ...options, headers: { [name]: "x" } }), /only the client/);
  }
});
