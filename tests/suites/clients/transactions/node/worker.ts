// Takes the orders that ../workers.py describes.

import assert from "node:assert";
import { createInterface } from "node:readline";

import { eq } from "drizzle-orm";
import { Client, isStaleToken, LockLost } from "leasehold-client";
import { FakeClient } from "leasehold-client/testing";

import { db, pay } from "./pay.js";
import { payments } from "./schema.js";

async function loadAndPay(locks: Client, id: number): Promise<void> {
  const payment = await db.query.payments.findFirst({ where: eq(payments.id, id), with: { account: true } });
  assert(payment);
  await pay(locks, payment);
}

function kindOf(error: unknown): string {
  if (isStaleToken(error)) return "stale";
  return error instanceof LockLost ? "lost" : "failed";
}

const real = new Client();
for await (const order of createInterface(process.stdin)) {
  const [tokens, ...ids] = order.split(" ");
  const locks = tokens === "real" ? real : new FakeClient({ clockTokens: tokens === "clock" });
  try {
    for (const id of ids) await loadAndPay(locks, Number(id));
    console.log("outcome: paid");
  } catch (error) {
    console.log(`outcome: ${kindOf(error)} ${error}`);
  }
}
