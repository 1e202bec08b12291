// The fake, and through it the parts of the client that need no server.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate, setTimeout } from "node:timers/promises";
import { Denied, LockLost, Unavailable } from "../src/index.js";
import { FakeClient } from "../src/testing.js";

const WAIT = { waitMs: 60_000 };

test("waiters get the lock one at a time, in order, with rising tokens", async () => {
  const locks = new FakeClient();
  const events: string[] = [];
  const work = (name: string) =>
    locks.request("r", WAIT, async (guard) => {
      events.push(`${name}${guard.token}`);
      await setImmediate();
      events.push("end");
    });
  await Promise.all(["a", "b", "c"].map(work));
  assert.equal(events.join(" "), "a1 end b2 end c3 end");
  assert.deepEqual(locks.held, []);
});

test("an abort ends only its own acquire, also after earlier ones were granted", async () => {
  const locks = new FakeClient();
  const [earlier, later] = [new AbortController(), new AbortController()];
  await locks.acquire("r", { signal: earlier.signal });
  const aborted = locks.acquire("r", { ...WAIT, signal: later.signal });
  const patient = locks.acquire("r", { waitMs: 20 });
  earlier.abort(new Error("earlier"));
  later.abort(new Error("later"));
  await assert.rejects(aborted, { message: "later" });
  await locks.acquire("other");
  await assert.rejects(patient, { code: "wait_timeout" });
});

test("clock tokens start at the time, and rise across fakes", async () => {
  const fakes = [new FakeClient({ clockTokens: true }), new FakeClient({ clockTokens: true })];
  let highest = Date.now() * 1000 - 1;
  for (let turn = 0; turn < 100; turn += 1) {
    const token = await fakes[turn % 2]!.request("r", {}, (guard) => guard.token);
    assert.ok(Number.isSafeInteger(token) && token > highest, `${token} after ${highest}`);
    highest = token;
  }
  assert.equal(await new FakeClient().request("r", {}, (guard) => guard.token), 1);
});

test("readers share a lock, and queue behind a writer until it gives up", async () => {
  const locks = new FakeClient();
  const first = await locks.acquire("r", { shared: true });
  const writer = assert.rejects(locks.acquire("r", { waitMs: 1 }), { code: "wait_timeout" });
  await assert.rejects(locks.acquire("r", { shared: true }), { code: "held" });
  await locks.acquire("r", { ...WAIT, shared: true, holding: [first] });
  await writer;
});

test("a test can refuse a lock", async () => {
  const locks = new FakeClient();
  const run = () => locks.runIfFree("r", { ...WAIT, atLeastMs: 0 }, () => {});
  locks.refuse("r");
  assert.equal(await run(), false);
  locks.refuse("r", new Denied("no"));
  await assert.rejects(run(), Denied);
  locks.allow("r");
  assert.equal(await run(), true);
});

test("a loss aborts the work, and passes the lock on", async () => {
  const locks = new FakeClient();
  assert.throws(() => locks.lose("r"), /"r" is not held/);
  const work = locks.request("r", {}, ({ signal }) => setTimeout(60_000, null, { signal }));
  const successor = locks.acquire("r", WAIT);
  await setImmediate();
  locks.lose("r");
  await assert.rejects(work, { name: "LockLost", code: "grant_ended" });
  assert.equal((await successor).state, "held");
  assert.deepEqual(locks.held, ["r"]);
});

test("a lock inside itself says that locks are not reentrant", async () => {
  const locks = new FakeClient();
  const holding = [await locks.acquire("r")];
  const message = /already holds "r", and locks are not reentrant/;
  await assert.rejects(locks.acquire("r", { ...WAIT, holding }), {
    code: "would_deadlock",
    message,
  });
  await assert.rejects(locks.acquire("r", { holding }), { code: "held", message });
  await assert.rejects(locks.acquire("r", { waitMs: 1 }), { code: "wait_timeout", message });
  assert.equal(await locks.runIfFree("r", { atLeastMs: 0, holding }, () => {}), false);
});

test("a request that a task starts without awaiting it may wait for the task's lock", async () => {
  const locks = new FakeClient();
  const { followUp } = await locks.request("r", {}, () => ({
    followUp: locks.request("r", WAIT, (guard) => guard.token),
  }));
  assert.equal(await followUp, 2);
});

test("an abort that crosses the grant frees it", async () => {
  const locks = new FakeClient();
  const cancel = new AbortController();
  const guard = locks.acquire("r", { signal: cancel.signal });
  cancel.abort();
  await assert.rejects(guard, { name: "AbortError" });
  assert.deepEqual(locks.held, []);
});

test("the longest hold frees the lock of work that hangs", async () => {
  const locks = new FakeClient();
  const hanging = await locks.acquire("r", { maxHoldMs: 1 });
  await locks.acquire("r", WAIT);
  await assert.rejects(hanging.release(), /maxHoldMs/);
  assert.deepEqual(locks.held, ["r"]);
});

test("close ends waits, and frees what has stopped", async () => {
  const locks = new FakeClient();
  const work = locks.request("r", {}, (guard) => once(guard.signal, "abort"));
  const ends = [
    assert.rejects(work, LockLost),
    assert.rejects(locks.acquire("r", WAIT), Unavailable),
  ];
  await setImmediate();
  assert.ok(await locks.close({ timeoutMs: 60_000 }));
  await Promise.all(ends);
  assert.deepEqual(locks.held, []);
  await assert.rejects(locks.acquire("late"), Unavailable);
});

test("close never frees a lock before its work has ended", async () => {
  const locks = new FakeClient();
  const guard = await locks.acquire("r");
  assert.equal(await locks.close({ timeoutMs: 1 }), false);
  assert.deepEqual(locks.held, ["r"]);
  await assert.rejects(guard.release(), LockLost);
  assert.deepEqual(locks.held, []);
});
