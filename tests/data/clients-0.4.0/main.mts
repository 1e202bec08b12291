// A program written against the Node.js client of release 0.4.0. Never edit it: if it does not
// compile or run, the client has broken its users.
//
// It uses what that release added. `clients-0.3.0` uses the rest.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { Client, LockLost, NotAcquired, Unavailable, isStaleToken } from "leasehold-client";
import type { CloseOptions, Guard, Guards, Leader, LeadOptions, Logger } from "leasehold-client";
import { FakeClient } from "leasehold-client/testing";

const HOUR = 3_600_000;
const MINUTE = 60_000;

async function semaphore(billing: Client, reports: Client): Promise<void> {
  const pool = { ttlMs: HOUR, permits: 2 };
  await using first = await billing.acquire("node/pool", pool);
  await using second = await reports.acquire("node/pool", pool);
  assert.deepEqual([first.slot, second.slot], [0, 1]);
  await assert.rejects(reports.acquire("node/pool", pool), NotAcquired);
}

async function severalLocks(billing: Client, reports: Client): Promise<void> {
  const options = { ttlMs: HOUR, waitMs: MINUTE };
  await billing.requestAll(["node/b", "node/a"], options, async (held: Guards) => {
    held.check();
    assert.equal(held.signal.aborted, false);
    const resources = held.all.map((guard: Guard) => guard.resource);
    assert.deepEqual(resources, ["node/a", "node/b"]);
    assert.ok(held.get("node/a").token < held.get("node/b").token);
    await assert.rejects(reports.acquireAll(["node/0", "node/b"]), NotAcquired);
  });
  await using held = await reports.acquireAll(["node/0", "node/b"], options);
  await held.release();
}

async function election(billing: Client, reports: Client): Promise<void> {
  const signal = new AbortController().signal;
  const options: LeadOptions = { ttlMs: HOUR, metadata: { zone: "a" }, signal };
  const zone = await billing.lead("node/leader", options, async (term: Guard) => {
    const leader: Leader | undefined = await reports.leader("node/leader");
    assert.ok(leader);
    assert.equal(leader.clientId, "billing");
    assert.equal(leader.token, term.token);
    return leader.metadata["zone"];
  });
  assert.equal(zone, "a");
  assert.equal(await reports.leader("node/leader"), undefined);
}

async function deadlock(client: Client): Promise<void> {
  await using outer = await client.acquire("node/outer", { ttlMs: HOUR });
  const inner = client.acquire("node/outer", { waitMs: MINUTE, holding: [outer] });
  await assert.rejects(inner, { code: "would_deadlock" });
}

function staleToken(): void {
  assert.ok(isStaleToken(Object.assign(new Error("stale"), { code: "LH001" })));
  assert.ok(!isStaleToken(new Error("another error")));
}

async function proxyAndLogger(): Promise<void> {
  const lines: string[] = [];
  const keep = (message: string): void => void lines.push(message);
  const logger: Logger = { debug: keep, info: keep, warn: keep };
  const cutOff = new Client({ proxy: process.env["DEAD_SERVER"], logger, timeoutMs: 500 });
  await assert.rejects(cutOff.acquire("node/a"), Unavailable);
  assert.notEqual(lines.length, 0);
}

async function fake(): Promise<void> {
  const locks = new FakeClient();
  locks.refuse("nightly");
  await assert.rejects(locks.acquire("nightly"), NotAcquired);
  locks.refuse("nightly", new RangeError("refused by the test"));
  await assert.rejects(locks.acquire("nightly"), RangeError);
  locks.allow("nightly");

  const guard = await locks.acquire("nightly");
  assert.deepEqual(locks.held, ["nightly"]);
  locks.lose("nightly");
  assert.throws(() => guard.check(), LockLost);
}

function commonJs(): void {
  const require = createRequire(import.meta.url);
  assert.equal(require("leasehold-client").Client, Client);
}

const billing = new Client({ clientId: "billing" });
const reports = new Client({ clientId: "reports" });
await semaphore(billing, reports);
await severalLocks(billing, reports);
await election(billing, reports);
await deadlock(billing);

const patience: CloseOptions = { timeoutMs: MINUTE };
assert.equal(await billing.close(patience), true);
await assert.rejects(billing.acquire("node/a"), Unavailable);

staleToken();
await proxyAndLogger();
await fake();
commonJs();
console.log("done");
