// Any client frees a lock by its name and token.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, LockLost } from "../src/index.js";
import { FakeClient } from "../src/testing.js";
import { answer, HOUR, MockNode, problem, silence } from "./mock-node.js";

test("it names no client, is retried, and says whether it has freed the lock", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  node.next("release-lock", answer(503, problem("no_leader")));
  assert.equal(await client.release("r", 2 ** 40), true);
  node.next("release-lock", answer(200, { released: false }));
  assert.equal(await client.release("r", 2 ** 40), false);
  assert.equal(node.calls.length, 3);
  for (const { body } of node.calls) assert.deepEqual(body, { resource: "r", token: 2 ** 40 });
});

test("a refusal keeps its code", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const cases = [
    [410, "grant_ended", "LockLost"],
    [409, "not_holder", "LockLost"],
    [404, "not_found", "LockLost"],
    [403, "forbidden", "Denied"],
    [429, "shed", "Unavailable"],
  ] as const;
  for (const [status, code, name] of cases) {
    node.next("release-lock", answer(status, problem(code)));
    await assert.rejects(client.release("r", 1), { name, code });
  }
});

test("a wrong token is named", async () => {
  const locks = new FakeClient();
  await assert.rejects(locks.release("r", "7" as never), /RangeError: token is '7'/);
  await assert.rejects(locks.release("r", 0), /RangeError: token is 0/);
});

test("only the guard of that token is lost, before an answer that an abort ends", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const first = await client.acquire("r", { ttlMs: HOUR, shared: true });
  await using second = await client.acquire("r", { ttlMs: HOUR, shared: true });
  node.next("release-lock", silence);
  const cancel = new AbortController();
  const releasing = client.release("r", first.token, { signal: cancel.signal });
  await node.until("release-lock");
  assert.deepEqual([first.state, second.state], ["lost", "held"]);
  cancel.abort();
  await assert.rejects(releasing, { name: "AbortError" });
});

test("the guard's own signal does not stop its release", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const { token, signal } = await client.acquire("r", { ttlMs: HOUR });
  assert.equal(await client.release("r", token, { signal }), true);
  assert.ok(signal.aborted);
});

test("the fake answers as the service does", async () => {
  const locks = new FakeClient();
  const guard = await locks.acquire("a");
  const forced = await locks.acquire("b");
  locks.lose("b");
  await assert.rejects(locks.release("b", guard.token), LockLost);
  await assert.rejects(locks.release("a", 99), LockLost);
  await assert.rejects(locks.release("b", forced.token), LockLost);
  guard.check();
  assert.equal(await locks.release("a", guard.token), true);
  assert.ok(guard.signal.aborted);
  assert.deepEqual(locks.held, []);
  assert.equal(await locks.release("a", guard.token), false);
  assert.ok(await locks.close());
  await assert.rejects(locks.release("a", guard.token), /the client is closed/);
});
