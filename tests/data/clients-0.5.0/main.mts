// A program written against the Node.js client of release 0.5.0. Never edit it: if it does not
// compile or run, the client has broken its users.
//
// It uses what that release added. The programs of earlier releases use the rest.

import assert from "node:assert/strict";
import { Client, isStaleToken } from "leasehold-client";
import type { Permit, PermitOptions } from "leasehold-client";

const HOUR = 3_600_000;
const MINUTE = 60_000;

/** It compiles only if a permit's slot cannot be undefined. */
async function permits(client: Client): Promise<void> {
  const pool: PermitOptions = { ttlMs: HOUR, permits: 2 };
  await using first: Permit = await client.acquire("node/pool", pool);
  const slots: number[] = [first.slot];
  await client.request("node/pool", pool, (permit) => slots.push(permit.slot));
  const job = { ...pool, atLeastMs: 0 };
  await client.runIfFree("node/pool", job, (permit) => slots.push(permit.slot));
  assert.deepEqual(slots, [0, 1, 1]);
}

async function jobInsideItsOwnLock(client: Client): Promise<void> {
  await using outer = await client.acquire("node/nightly", { ttlMs: HOUR });
  const job = { atLeastMs: MINUTE, waitMs: MINUTE, holding: [outer] };
  assert.equal(await client.runIfFree("node/nightly", job, (guard) => guard.check()), false);
}

function prismaError(sqlState: string): Error {
  const error = new Error(`QueryError(PostgresError { code: "${sqlState}", message: "refused" })`);
  error.name = "PrismaClientUnknownRequestError";
  return error;
}

function staleToken(): void {
  assert.ok(isStaleToken(prismaError("LH001")));
  assert.ok(isStaleToken(new AggregateError([new Error("another error"), prismaError("LH001")])));
  assert.ok(!isStaleToken(prismaError("23505")));
}

const billing = new Client({ clientId: "billing" });
await permits(billing);
await jobInsideItsOwnLock(billing);
assert.equal(await billing.close({ timeoutMs: MINUTE }), true);

staleToken();
console.log("done");
