// The same code takes the client or the fake, and a guard or a stand-in.

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { Client, type Guard, type LockOptions, NotAcquired } from "leasehold-client";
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

/** It was written before permits had a type of their own. */
class Overriding extends Client {
  override acquire(resource: string, options?: LockOptions): Promise<Guard> {
    return super.acquire(resource, options);
  }

  override request<T>(
    resource: string,
    options: LockOptions,
    task: (guard: Guard) => T | Promise<T>,
  ): Promise<T> {
    return super.request(resource, options, task);
  }

  override runIfFree(
    resource: string,
    options: LockOptions & { atLeastMs: number },
    task: (guard: Guard) => unknown,
  ): Promise<boolean> {
    return super.runIfFree(resource, options, task);
  }
}

function create(kind: new (name: string) => Client): Client {
  return new kind("typed");
}

async function main(): Promise<void> {
  await using client = new Overriding({ logger: console });
  for (const locks of [client, create(FakeClient)]) {
    const first = await update(locks);
    ok((await update(locks)) > first);
    deepEqual(await render(locks), [0, 1, 1]);
    await using held = await locks.acquireAll(["typed/b", "typed/a"]);
    equal((await locks.leader("typed/a"))?.token, write(held.get("typed/a")));
  }
  equal(write(standIn), 7);
  console.log("done");
}

void main();
