// Several locks, semaphores, elections and stale tokens.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, Denied, isStaleToken, LockLost, Unavailable } from "../src/index.js";
import { FakeClient } from "../src/testing.js";
import { answer, HOUR, MockNode, problem } from "./mock-node.js";

const WAIT = { ttlMs: HOUR, waitMs: 60_000 };

test("several locks are sorted by UTF-8, declared, and all released", async (t) => {
  const node = await MockNode.start(t);
  const held = await new Client({ servers: node.url }).acquireAll(["😀", "～", "😀"], WAIT);
  node.next("release-lock", answer(410, problem("grant_ended")));
  await assert.rejects(held.release(), LockLost);
  assert.deepEqual(
    node.calls.slice(2).map(({ route }) => route),
    ["release-lock", "release-lock"],
  );
  assert.deepEqual(node.calls[1]!.body.holding, [{ resource: "～", token: 1 }]);
  assert.equal(held.get("😀").token, 2);
  assert.throws(() => held.get("b"), /'b' is not one of the acquired locks/);
});

test("bad lists and permits take no lock", async () => {
  const locks = new FakeClient();
  for (const names of [[], "ab", ["a", 1], ["a", "\ud800"], [..."abcdefghijklmnopq"]]) {
    await assert.rejects(locks.acquireAll(names as string[]), RangeError);
  }
  for (const permits of [0, -1, 1.5, 1025, NaN, "2", null]) {
    await assert.rejects(locks.acquire("r", { permits: permits as number }), RangeError);
  }
  await assert.rejects(locks.acquire("r", { permits: 2, shared: false }), RangeError);
  await assert.rejects(locks.acquireAll(["r"], { permits: 2 } as object), RangeError);
  assert.equal((await locks.acquire("r")).token, 1);
});

for (const name of ["LockLost", "AbortError", "Unavailable"]) {
  test(`a wait that ends as ${name} frees the earlier locks`, async () => {
    const locks = new FakeClient();
    const cancel = new AbortController();
    const blocker = await locks.acquire("c");
    const taking = locks.acquireAll(["a", "b", "c"], { ...WAIT, signal: cancel.signal });
    await setImmediate();
    assert.deepEqual(locks.held, ["a", "b", "c"]);
    if (name === "LockLost") locks.lose("a");
    else if (name === "AbortError") cancel.abort();
    else void locks.close();
    await assert.rejects(taking, { name });
    await Promise.allSettled([blocker.release()]);
    assert.deepEqual(locks.held, []);
  });
}

test("one loss stops the task of several locks", async () => {
  const locks = new FakeClient();
  const working = locks.requestAll(["a", "b"], {}, async ({ signal }) => {
    locks.lose("b");
    assert.ok(signal.aborted);
    assert.deepEqual(locks.held, ["a"]);
    await setImmediate(undefined, { signal });
  });
  await assert.rejects(working, LockLost);
  assert.deepEqual(locks.held, []);
});

test("a permit has the lowest free slot", async () => {
  const locks = new FakeClient();
  assert.equal((await locks.acquire("r", { shared: true })).slot, undefined);
  const first = await locks.acquire("r", { permits: 3 });
  assert.equal((await locks.acquire("r", { permits: 3 })).slot, 1);
  await assert.rejects(locks.acquire("r", { permits: 3 }), { code: "held" });
  const nested = { ...WAIT, permits: 1, holding: [first] };
  await assert.rejects(locks.acquire("r", nested), { code: "would_deadlock" });
  const waiting = locks.acquire("r", { ...WAIT, permits: 3 });
  await first.release();
  assert.equal((await waiting).slot, 0);
});

test("a semaphore never loses its limit", async (t) => {
  const node = await MockNode.start(t);
  await using locks = new Client({ servers: node.url });
  for (const slot of [undefined, -1, 2]) {
    node.next("acquire-lock", (call) => call.reply(200, { ...call.usual, slot }));
    await assert.rejects(locks.acquire("r", { permits: 2 }), Unavailable);
  }
});

test("after a term, a candidate outlasts only the denial of a policy", async (t) => {
  const node = await MockNode.start(t);
  await using locks = new Client({ servers: node.url, timeoutMs: HOUR });
  for (const [status, code] of [
    [403, "forbidden"],
    [401, "unauthenticated"],
  ] as const) {
    const refusals = [answer(403, problem("policy_denied")), answer(status, problem(code))];
    node.next("acquire-lock", (call) => call.reply(200, call.usual), ...refusals);
    node.next("release-lock", answer(410, problem("grant_ended", { how: "forced" })));
    await assert.rejects(
      locks.lead("r", { ttlMs: HOUR }, () => {}),
      { name: "Denied", code },
    );
  }
});

test("a leader stands again once its task has ended, until the shutdown", async () => {
  const locks = new FakeClient();
  const events: string[] = [];
  const result = await locks.lead("r", {}, async ({ token, signal }) => {
    events.push(`start ${token}`);
    if (token === 1) locks.lose("r");
    else void locks.close();
    await setImmediate();
    events.push(`aborted ${signal.aborted}, held ${locks.held.length}`);
    return "late";
  });
  assert.deepEqual(events, ["start 1", "aborted true, held 0", "start 2", "aborted true, held 1"]);
  assert.equal(result, undefined);
  assert.ok(await locks.close());
});

test("a leader is named until it is cancelled", async () => {
  const locks = new FakeClient();
  const cancel = new AbortController();
  const metadata = { url: "here" };
  const options = { metadata, signal: cancel.signal };
  const leading = locks.lead("r", options, ({ signal }) => once(signal, "abort"));
  await setImmediate();
  assert.deepEqual(await locks.leader("r"), { clientId: "fake", token: 1, metadata });
  cancel.abort();
  await assert.rejects(leading, { name: "AbortError" });
  await locks.acquire("r", { shared: true });
  assert.equal(await locks.leader("r"), undefined);
});

test("only the task and lasting errors end an election", async (t) => {
  const node = await MockNode.start(t);
  await using locks = new Client({ servers: node.url });
  const lead = (task: () => unknown = () => "done") => locks.lead("r", { ttlMs: HOUR }, task);
  node.next("acquire-lock", answer(429, problem("shed")));
  assert.equal(await lead(), "done");
  assert.deepEqual(node.calls[1]!.body.metadata, { "leasehold.election": "true" });
  const own = new Unavailable("the task's own");
  await assert.rejects(
    lead(() => Promise.reject(own)),
    own,
  );
  node.next("acquire-lock", answer(403, problem("forbidden")));
  await assert.rejects(lead(), Denied);
});

test("a foreign answer does not mean that nobody leads", async (t) => {
  const node = await MockNode.start(t);
  node.next("lock", answer(200, { resource: "x", holders: [] }), answer(200, { resource: "r" }));
  await assert.rejects(new Client({ servers: node.url }).leader("r"), Unavailable);
});

test("a stale token is known by its code, also among the causes", () => {
  const reply = 'STALETOKEN {"code":"stale_token","resource":"r","token":1,"highest_token":2}';
  const cycle = new Error(`LH001 ${reply}`);
  cycle.cause = cycle;
  assert.ok(isStaleToken(new Error("write", { cause: { original: { code: "LH001" } } })));
  assert.ok(isStaleToken(new AggregateError([cycle, new Error(reply)])));
  const others = Array.from({ length: 1000 }, () => ({ code: "57014" }));
  assert.ok(isStaleToken(new AggregateError([...others, new Error(reply)])));
  assert.deepEqual([cycle, { code: "LH002" }, "LH001", null, undefined].filter(isStaleToken), []);
});

/** What Prisma 6.19 with its Rust engine throws when a trigger refuses a model's `update`. */
function prismaError(code: string, message: string): Error {
  const refusal = `PostgresError { code: "${code}", message: ${JSON.stringify(message)}, severity: "ERROR" }`;
  const error = new Error(
    "\nInvalid `prisma.invoice.update()` invocation:\n\n\nError occurred during query execution:\n" +
      `ConnectorError(ConnectorError { user_facing_error: None, kind: QueryError(${refusal}), transient: false })`,
  );
  error.name = "PrismaClientUnknownRequestError";
  return error;
}

test("a stale token is known in the message of Prisma's Rust engine", () => {
  const stale = prismaError(
    "LH001",
    'token 33 of "invoice/42" is stale: the highest one seen is 34',
  );
  assert.ok(isStaleToken(stale));
  assert.ok(isStaleToken(new Error("write", { cause: stale })));
  assert.ok(!isStaleToken(prismaError("LH002", "token 33 was used already")));
  // Other errors may quote any text, such as a value that a user has typed.
  assert.ok(!isStaleToken(prismaError("22P02", stale.message)));
  assert.ok(!isStaleToken(new Error(stale.message)));
});
