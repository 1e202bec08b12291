// A program written against the Node.js client of release 0.3.0. Never edit it: if it does not
// compile or run, the client has broken its users.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Client, Denied, LeaseholdError, LockLost, NotAcquired, Unavailable } from "leasehold-client";
import type { ClientOptions, Guard, LockOptions, Problem } from "leasehold-client";

const HOUR = 3_600_000;

async function exclusive(billing: Client, reports: Client): Promise<void> {
  const options: LockOptions = { ttlMs: HOUR, waitMs: 60_000, shedEarly: true, metadata: { job: "7" } };
  const token: number = await billing.request("node/invoice", options, async (guard: Guard) => {
    guard.check();
    assert.equal(guard.resource, "node/invoice");
    assert.equal(guard.state, "held");
    assert.ok(guard.remainingMs > 0);
    assert.equal(guard.headers["Fencing-Token"], `${guard.token}`);

    const held = await reports.acquire("node/invoice").catch((error: unknown) => error);
    assert.ok(held instanceof NotAcquired);
    assert.deepEqual(held.holders, ["billing"]);
    const problem: Problem = held.problem;
    assert.equal(problem.code, "held");
    return guard.token;
  });

  const successor = await reports.acquire("node/invoice", { ttlMs: HOUR });
  assert.ok(successor.token > token);
  await successor.release();
  assert.throws(() => successor.check(), LockLost);
}

async function shared(billing: Client, reports: Client): Promise<void> {
  await using first = await billing.acquire("node/ledger", { ttlMs: HOUR, shared: true });
  await using second = await reports.acquire(first.resource, { ttlMs: HOUR, shared: true });
  assert.equal(second.headers["Fencing-Mode"], "shared");
}

async function scheduledJob(billing: Client, reports: Client): Promise<void> {
  const options = { atLeastMs: 600_000, ttlMs: HOUR };
  assert.equal(await billing.runIfFree("node/nightly", options, (guard) => guard.check()), true);
  assert.equal(await reports.runIfFree("node/nightly", options, (guard) => guard.check()), false);
}

async function loss(client: Client): Promise<void> {
  const guard = await client.acquire("node/brief", { ttlMs: HOUR, maxHoldMs: 200 });
  const signal: AbortSignal = guard.signal;
  if (!signal.aborted) {
    await once(signal, "abort");
  }
  assert.ok(signal.reason instanceof LeaseholdError);
  assert.equal(guard.state, "lost");
  await assert.rejects(guard.release(), LockLost);
}

async function refusals(client: Client): Promise<void> {
  const denied = await client.acquire("outside/1").catch((error: unknown) => error);
  assert.ok(denied instanceof Denied);
  assert.equal(denied.code, "forbidden");
  assert.equal(denied.retryAfterMs, 0);
  await assert.rejects(client.acquire("node/invoice", { waitMs: -1 }), RangeError);
  await assert.rejects(client.acquire("node/invoice", { signal: AbortSignal.abort() }), { name: "AbortError" });
  const cutOff = new Client({ servers: process.env.DEAD_SERVER, timeoutMs: 100 });
  await assert.rejects(cutOff.acquire("node/invoice"), Unavailable);
}

async function main(): Promise<void> {
  const credentialFile = process.env.LEASEHOLD_CREDENTIAL_FILE!;
  const options: ClientOptions = {
    servers: [process.env.LEASEHOLD_SERVER!],
    clientId: "billing",
    credentialFile,
    caFile: process.env.LEASEHOLD_SERVER_CA,
    tls: { minVersion: "TLSv1.3" },
    timeoutMs: 60_000,
  };
  const billing = new Client(options);
  const reports = new Client({ clientId: "reports", credential: readFileSync(credentialFile, "utf8") });
  await exclusive(billing, reports);
  await shared(billing, reports);
  await scheduledJob(billing, reports);
  await loss(new Client());
  await refusals(billing);
  console.log("done");
}

await main();
