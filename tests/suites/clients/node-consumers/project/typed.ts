// The same code takes the client or the fake, and a guard or a stand-in.

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { Client, type Guard, type JobOptions, NotAcquired } from "leasehold-client";
import { FakeClient } from "leasehold-client/testing";

const standIn: Guard = {
  resource: "typed",
  token: 7,
  headers: {},
  remainingMs: 1000,
  state: "held",
  signal: new AbortController().signal,
  check() {},
  async release() {},
  async [Symbol.asyncDispose]() {},
};

function write(guard: Guard): number {
  guard.check();
  return guard.token;
}

async function update(locks: Client): Promise<number> {
  await using guard = await locks.acquire("typed");
  await rejects(locks.acquire("typed"), NotAcquired);
  // @ts-expect-error This would compile if the types had not been found.
  await rejects(locks.acquire("typed", { ttl: 1 }), RangeError);
  return write(guard);
}

async function render(locks: Client): Promise<number[]> {
  const slots: number[] = [];
  await using first = await locks.acquire("typed/pool", { permits: 2 });
  slots.push(first.slot);
  await locks.request("typed/pool", { permits: 2 }, (permit) => slots.push(permit.slot));
  const job = { permits: 2, atLeastMs: 0 };
  await locks.runIfFree("typed/pool", job, (permit) => slots.push(permit.slot));
  // @ts-expect-error Other locks have no slot.
  await locks.request("typed", {}, (guard): number => guard.slot);
  return slots;
}

async function reconcile(locks: Client): Promise<boolean[]> {
  const job: JobOptions = { period: `${process.pid}`, untilSuccess: true, alertAfterMs: 3_600_000 };
  return [
    await locks.runIfFree("typed/job", job, (guard) => guard.fail()),
    await locks.runIfFree("typed/job", job, write),
    await locks.runIfFree("typed/job", job, write),
  ];
}

async function main(): Promise<void> {
  await using client = new Client({ logger: console });
  for (const locks of [client, new FakeClient()]) {
    const first = await update(locks);
    ok((await update(locks)) > first);
    deepEqual(await render(locks), [0, 1, 1]);
    deepEqual(await reconcile(locks), [true, true, false]);
    await using held = await locks.acquireAll(["typed/b", "typed/a"]);
    equal((await locks.leader("typed/a"))?.token, write(held.get("typed/a")));
  }
  equal(write(standIn), 7);
  console.log("done");
}

void main();
