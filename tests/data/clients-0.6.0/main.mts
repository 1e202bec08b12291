// A program written against the Node.js client of release 0.6.0. Never edit it: if it does not
// compile or run, the client has broken its users.
//
// It uses what that release added. The programs of earlier releases use the rest.

import assert from "node:assert/strict";
import { Client } from "leasehold-client";
import type { Guard, Permit } from "leasehold-client";
import { FakeClient } from "leasehold-client/testing";
import type { FakeOptions } from "leasehold-client/testing";

const HOUR = 3_600_000;
const MINUTE = 60_000;

type Locks = Pick<Client, "request" | "runIfFree" | "acquire">;

/** It compiles only if the methods' overloads admit a stub that knows no permits. */
function stubWith(guard: Guard): Locks {
  return {
    request: async (_resource, _options, task) => task(guard),
    async runIfFree(_resource, _options, task) {
      await task(guard);
      return true;
    },
    acquire: async (_resource, _options) => guard,
  };
}

async function stubs(client: Client): Promise<void> {
  await using guard = await client.acquire("node/stubbed", { ttlMs: HOUR });
  const stub = stubWith(guard);
  const tokens: number[] = [(await stub.acquire("node/other")).token];
  await stub.request("node/other", {}, (given) => tokens.push(given.token));
  await stub.runIfFree("node/other", { atLeastMs: 0 }, (given) => tokens.push(given.token));
  assert.deepEqual(tokens, [guard.token, guard.token, guard.token]);
}

/** It compiles only if a variable that has held a permit takes the result of a plain acquire. */
async function reusedVariable(client: Client): Promise<void> {
  let held = await client.acquire("node/pool", { ttlMs: HOUR, permits: 2 });
  assert.equal(held.slot, 0);
  await held.release();
  held = await client.acquire("node/plain", { ttlMs: HOUR });
  assert.equal(held.slot, undefined);
  await held.release();
}

async function namedTypeArguments(client: Client): Promise<void> {
  await using guard = await client.acquire<Permit, Guard>("node/named", { ttlMs: HOUR });
  assert.equal(guard.resource, "node/named");
}

function firstTokenOf(options: FakeOptions): Promise<number> {
  return new FakeClient(options).request("node/invoice", {}, (guard) => guard.token);
}

async function clockTokens(): Promise<void> {
  const first = await firstTokenOf({ clockTokens: true });
  const second = await firstTokenOf({ clockTokens: true });
  assert.ok(Math.abs(first / 1000 - Date.now()) < HOUR);
  assert.ok(second > first);
  assert.equal(await firstTokenOf({}), 1);
}

const billing = new Client({ clientId: "billing" });
await stubs(billing);
await reusedVariable(billing);
await namedTypeArguments(billing);
assert.equal(await billing.close({ timeoutMs: MINUTE }), true);

await clockTokens();
console.log("done");
