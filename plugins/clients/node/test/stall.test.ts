// A blocked event loop. These have a file, and so a process, of their own.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";
import { HOUR, MockNode, stall } from "./mock-node.js";

const TIMEOUT_MS = 1000;

test("an answer that arrives during a stall is read, and no time-out", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", (call) => {
    setImmediate(() => call.reply(200, call.usual));
    setImmediate(stall, TIMEOUT_MS + 100);
  });
  const client = new Client({ servers: node.url, timeoutMs: TIMEOUT_MS });
  assert.equal(await client.request("r", { ttlMs: HOUR }, (guard) => guard.token), 1);
});

test("a stall while connecting is no time-out", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url, timeoutMs: TIMEOUT_MS });
  const token = client.request("r", { ttlMs: HOUR }, (guard) => guard.token);
  stall(TIMEOUT_MS + 100);
  assert.equal(await token, 1);
});
