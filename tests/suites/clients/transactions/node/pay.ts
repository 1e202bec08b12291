// The fenced transaction with Drizzle.

import { eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import type { Client } from "leasehold-client";
import { Pool } from "pg";

import { accounts, type Payment, payments, schema } from "./schema.js";

// The client's README shows the rest of this file.
const pool = new Pool();
// Without these listeners, a session that PostgreSQL ends crashes the process.
pool.on("connect", (connection) => connection.on("error", console.warn)); // In use.
pool.on("error", console.warn); // Idle.
export const db = drizzle(pool, { schema });

export async function pay(locks: Client, loaded: Payment): Promise<void> {
  await locks.request(`account/${loaded.accountId}`, { waitMs: 2000 }, (guard) =>
    db.transaction(async (tx) => {
      await tx.execute(sql`SELECT leasehold.guard(${guard.resource}, ${guard.token})`);
      const where = eq(payments.id, loaded.id);
      const payment = await tx.query.payments.findFirst({ where, with: { account: true } }); // Read again.
      if (!payment || payment.paid) return;
      const balance = payment.account.balance + payment.amount;
      await tx.update(accounts).set({ balance }).where(eq(accounts.id, payment.accountId));
      await tx.update(payments).set({ paid: true }).where(where);
    }),
  );
}
