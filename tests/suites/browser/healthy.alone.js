// Healthy, contended traffic raises no concern: for ten minutes with LEASEHOLD_FULL, else for seconds.
// It runs alone, because a browser beside it can starve the nodes until they rightly shed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FULL, open, shows, startCluster } from "./harness/index.js";
import { hundredCycles, NO_SHEDDING, repeat } from "./harness/traffic.js";

const DURATION_MS = FULL ? 600_000 : 4000;
/** Well above the length at which a streak is a concern. */
const EVENTS_MIN = 30;
/** A busy test machine can cause these, and no traffic can. */
const OF_THE_MACHINE = ["fsync_slow", "round_trip_long", "commit_stalled"];

test("healthy, contended traffic raises no concern", { timeout: DURATION_MS + 120_000 }, async (t) => {
  // The long form has the machine to itself, and so keeps the defaults.
  const cluster = await startCluster(3, { flags: FULL ? [] : NO_SHEDDING });
  t.after(cluster.stop);
  const [first] = cluster.nodes;
  const rule = ["--pattern=payments/**", "--policy=required-metadata", "--set=keys=ticket"];
  await first.command("policy", "bind", "tickets", "--mode=enforce", ...rule);
  await first.acquire("cron/scheduler", "elected", { metadata: { "leasehold.election": "true" } });

  /** @type {Record<string, number>} */
  const seen = { granted: 0, held: 0, policy_denied: 0 };
  /** @param {import("./harness/cluster.js").Node} node @param {string} resource @param {string} client_id */
  async function work(node, resource, client_id, fields = {}) {
    const request = { resource, client_id, ttl_ms: 60_000, ...fields };
    const { status, body } = await node.call("POST", "/v1/acquire-lock", request);
    seen[body.code ?? "granted"] += 1;
    if (status !== 200) return;
    await sleep(30);
    await node.release(body);
  }
  let runs = 0;
  const stops = cluster.nodes.flatMap((node) => [
    repeat(t, () => hundredCycles(node), 2000),
    repeat(t, () => work(node, "ledger/hot", `waiter-${node.id}`, { wait_ms: 20_000 })),
    repeat(t, () => work(node, "ledger/hot", `poller-${node.id}`)),
    repeat(t, () => work(node, "cron/sync", `cron@host/${runs++}`)),
    repeat(t, () => work(node, "cron/scheduler", `standby-${node.id}`), 200),
    repeat(t, async () => {
      await work(node, "payments/refund", `clerk-${node.id}`);
      await work(node, "payments/refund", `clerk-${node.id}`, { metadata: { ticket: "OPS-1" } });
    }),
  ]);
  // A worker crashes once, with several locks.
  const { lease_id } = await first.post("/v1/leases", { client_id: "unlucky", ttl_ms: 3000 });
  await Promise.all([..."abcde"].map((part) => first.acquire(`import/${part}`, "unlucky", { lease_id })));

  const end = performance.now() + DURATION_MS;
  const isEnough = () => Math.min(seen.granted, seen.held, seen.policy_denied) >= EVENTS_MIN;
  for (let nth = 0; performance.now() < end || !isEnough(); nth++) {
    /** @type {{items: {code: string}[]}} */
    const { items } = await cluster.nodes[nth % 3].get("/v1/attention");
    assert.deepEqual(items.filter(({ code }) => !OF_THE_MACHINE.includes(code)), []);
    await sleep(250);
  }
  await Promise.all(stops.map((stop) => stop()));

  const page = await open(t, first.ui(), { js: false });
  await shows(page, "cron/scheduler");
  assert.doesNotMatch(await page.innerText("#health"), /Lock|Client|Domain|Binding/);
});
