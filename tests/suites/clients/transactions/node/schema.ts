// The tables, as Drizzle sees them.

import { relations } from "drizzle-orm";
import { boolean, integer, pgTable } from "drizzle-orm/pg-core";

export const accounts = pgTable("account", {
  id: integer().primaryKey(),
  balance: integer().notNull(),
});

export const payments = pgTable("payment", {
  id: integer().primaryKey(),
  accountId: integer("account_id").notNull(),
  amount: integer().notNull(),
  paid: boolean().notNull(),
});

const paymentRelations = relations(payments, ({ one }) => ({
  account: one(accounts, { fields: [payments.accountId], references: [accounts.id] }),
}));

export const schema = { accounts, payments, paymentRelations };

export type Payment = typeof payments.$inferSelect;
