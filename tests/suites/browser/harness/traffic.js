// Clients that run beside a test.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** @typedef {import("./cluster.js").Node} Node */
/** @typedef {import("node:test").TestContext} TestContext */

export const DOMAINS = ["orders", "payments", "stock", "reports"];
export const CLIENTS = ["billing-1", "billing-2", "mailer", "importer"];
/** Flags with which a busy test machine does not make the nodes shed. */
export const NO_SHEDDING = ["--propose-delay-max-ms=3600000"];

/**
 * Runs `step` until the test ends, or until the returned function is called.
 * @param {TestContext} t @param {() => Promise<unknown>} step
 */
export function repeat(t, step, pauseMs = 50) {
  let running = true;
  const loop = (async () => {
    for (; running; await sleep(pauseMs)) await step().catch(() => {});
  })();
  const stop = () => ((running = false), loop);
  t.after(() => void stop());
  return stop;
}

let cycles = 0;

/**
 * Acquires and releases a hundred new locks. Batches keep that cheap.
 * @param {Node} node @param {string[]} domains
 */
export async function hundredCycles(node, domains = DOMAINS) {
  const acquires = Array.from({ length: 100 }, (_, nth) => ({
    op: "acquire",
    resource: `${domains[nth % domains.length]}/${cycles++}`,
    client_id: CLIENTS[nth % CLIENTS.length],
    ttl_ms: 60_000,
    metadata: { ticket: "OPS-1" },
  }));
  /** @type {{results: {grant?: {resource: string, token: number}}[]}} */
  const { results } = await node.post("/v1/batch", { operations: acquires });
  const releases = results.map((result) => {
    const { resource, token } = result.grant ?? assert.fail(JSON.stringify(result));
    return { op: "release", resource, token };
  });
  await node.post("/v1/batch", { operations: releases });
}
