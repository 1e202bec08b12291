// A small company's locks: holders, waiters, history, policies, refusals and light traffic.

import { setTimeout as sleep } from "node:timers/promises";
import { guest } from "./cluster.js";

/** @typedef {import("./cluster.js").Node} Node */

/** The lock with a queue and a history. */
export const BUSY = "payments/ledger/eu";

/** The scheduled job whose last run has failed. */
export const FAILING = "cron/reconcile";

/** Names that break careless pages, links and exports. */
export const ODD_NAMES = [
  "odd/a//b/../c?d=1&e#f%2F+g",
  "odd/<script>alert(1)</script><img src=x>",
  `odd/"double" 'single', \\back`,
  "odd/قفل/מנעול",
  "odd/🔒👩‍💻",
  `odd/${"w".repeat(508)}`,
  "=SUM(1+1)*A1",
];

/** The lock whose queue is so long that a policy sheds further requests. */
const CROWDED = "search/reindex/products";

const metadata = { ticket: "OPS-4127" };

/** @param {Node} node */
async function bindPolicies(node) {
  for (const [name, pattern, policy, mode, setting] of [
    ["payment-tickets", "payments/**", "required-metadata", "enforce", "keys=ticket"],
    ["short-orders", "orders/**", "ttl-limits", "enforce", "max_ttl_ms=60000"],
    ["deployers", "deploy/**", "allow-list", "shadow", "clients=deploy-*"],
    ["search-queue", "search/**", "load-shedding", "enforce", "max_queue_depth=2"],
  ]) {
    await node.command("policy", "push", policy, guest(policy));
    const binding = [`--pattern=${pattern}`, `--policy=${policy}`, `--set=${setting}`];
    await node.command("policy", "bind", name, ...binding, "--reason=Try in shadow mode");
    if (mode === "enforce") await node.command("policy", mode, name, "--reason=Back-test is clean");
  }
}

/** Ends grants in each way: released, expired and forced. @param {Node} node @param {number} ms */
async function writeHistory(node, ms) {
  for (const [index, share] of [0.2, 0.1, 0.25].entries()) {
    const grant = await node.acquire(BUSY, `billing-${index + 1}`, { metadata });
    await sleep(share * ms);
    await node.release(grant);
  }
  await node.acquire(BUSY, "billing-4", { metadata, ttl_ms: Math.round(1600 + 0.15 * ms) });
  await sleep(0.15 * ms);
  const { token } = await node.acquire(BUSY, "reconciler", { metadata, wait_ms: 30_000 });
  await sleep(0.3 * ms);
  const reason = "Host is down, INC-2291";
  await node.post("/v1/lock/force-release", { resource: BUSY, token, reason, when: "now" });
}

/** One job is healthy, and one has failed. @param {Node} node */
async function runJobs(node) {
  await node.run("cron/cleanup", "app-1", { at_least_ms: 600_000 });
  const daily = (/** @type {string} */ period) => ({ period, alert_after_ms: 93_600_000 });
  await node.run(FAILING, "app-1", daily("2027-01-07"));
  await node.run(FAILING, "app-2", daily("2027-01-08"), { outcome: "failed", exit_code: 3 });
}

/** Returns the ids of the holders' leases. @param {Node} node */
async function holdLocks(node) {
  /** @param {number} first */
  const shards = (first) => [0, 1, 2].map((n) => `inventory/shard-0${first + n}`);
  await node.command("domains", "set", "payments", "--share=4", "--reason=Month end");
  const leases = [];
  for (const [client_id, resources] of Object.entries({
    "billing-1": [BUSY, "payments/payouts/sepa"],
    "billing-2": ["payments/ledger/us", "payments/refunds"],
    "deploy-runner-7": ["deploy/production/api"],
    scheduler: ["cron/leader", "cron/nightly-export"],
    "stock-1": shards(1),
    "stock-2": shards(4),
  })) {
    const { lease_id } = await node.post("/v1/leases", { client_id, ttl_ms: 60_000 });
    for (const resource of resources)
      await node.acquire(resource, client_id, { lease_id, metadata });
    leases.push(lease_id);
  }
  for (const client of ["analytics-1", "analytics-2", "backup"]) {
    await node.acquire("warehouse/schema", client, { mode: "shared", ttl_ms: 14_400_000 });
  }
  for (const [resource, clients] of Object.entries({
    [BUSY]: ["billing-2", "billing-3", "reconciler"],
    "deploy/production/api": ["ci-runner-12"],
    "warehouse/schema": ["migrator"],
  })) {
    for (const client of clients) await node.enqueue(resource, client, { metadata });
  }
  return leases;
}

/** @param {Node} node @param {number} round */
async function sendTraffic(node, round) {
  /** @param {string} resource @param {string} client_id */
  const refused = (resource, client_id, wait_ms = 0) =>
    node.call("POST", "/v1/acquire-lock", { resource, client_id, ttl_ms: 10_000, wait_ms });
  if (round % 29 === 0) await refused("payments/ledger/uk", "legacy-import");
  if (round % 53 === 0) await refused(CROWDED, "indexer-4", 100);
  const resource = `${round % 4 ? "orders" : "payments/charge"}/${48_200 + round}`;
  const client = `checkout-${(round % 3) + 1}`;
  await node.release(await node.acquire(resource, client, { ttl_ms: 10_000, metadata }));
}

/**
 * Fills the cluster of `node`, and renews its leases until `stop`.
 * @param {Node} node
 * @param {{pauseMs?: number, historyMs?: number}} options With `pauseMs`, locks keep coming and
 *   going at that pace. `historyMs` is how long the earlier holders of the busy lock take.
 */
export async function playScene(node, { pauseMs, historyMs = 1000 } = {}) {
  await bindPolicies(node);
  await node.acquire(CROWDED, "indexer-1", { ttl_ms: 14_400_000 });
  for (const client of ["indexer-2", "indexer-3"]) await node.enqueue(CROWDED, client);
  // The scene goes on through elections.
  const ignore = () => {};
  let playing = true;
  const traffic = (async () => {
    for (let round = 1; playing && pauseMs; round++) {
      await sleep(pauseMs * (1 + 0.4 * Math.sin(performance.now() / 23_000)));
      await sendTraffic(node, round).catch(ignore);
    }
  })();
  await runJobs(node);
  await writeHistory(node, historyMs);
  const leases = await holdLocks(node);
  await sendTraffic(node, 0);
  const renewals = leases.map((id, index) => {
    const renew = () => node.post("/v1/leases/keep-alive", { lease_ids: [id] }).catch(ignore);
    return setInterval(renew, 5000 + 700 * index).unref();
  });
  return {
    async stop() {
      playing = false;
      renewals.forEach(clearInterval);
      await traffic;
    },
  };
}
