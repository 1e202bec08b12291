// Well-behaved clients on every node. They go on through faults.

import { setTimeout as sleep } from "node:timers/promises";
import { guest } from "../../browser/harness/cluster.js";

/** @import { Node } from "../../browser/harness/cluster.js" */

/** @param {Node} node @param {string} policy @param {string} domain @param {string[]} flags */
export async function bindPolicy(node, policy, domain, ...flags) {
  await node.command("policy", "push", policy, guest(policy));
  const binding = [`--pattern=${domain}/**`, `--policy=${policy}`, "--reason=drill"];
  await node.command("policy", "bind", domain, ...binding, ...flags);
}

/** @param {Node} node @param {string} resource @param {object} job @param {"succeeded" | "failed"} outcome */
export async function runJob(node, resource, job, outcome) {
  const { token } = await node.acquire(resource, "cron", { job });
  await node.post("/v1/release-lock", { resource, token, outcome });
}

/** Repeats `step`, refused or not. Returns the function that ends it. @param {() => Promise<unknown>} step */
export function repeat(step, pauseMs = 100) {
  let running = true;
  const loop = (async () => {
    for (; running; await sleep(pauseMs)) await step().catch(() => {});
  })();
  return () => {
    running = false;
    return loop;
  };
}

/** Returns the function that ends the load. @param {Node[]} nodes */
export async function startLoad(nodes) {
  const [first] = nodes;
  await bindPolicy(first, "ttl-limits", "orders", "--mode=enforce", "--set=max_ttl_ms=60000");
  await bindPolicy(first, "allow-list", "payments", "--mode=shadow", "--set=clients=worker-1");
  const { lease_id } = await first.post("/v1/leases", { client_id: "cron", ttl_ms: 600_000 });
  await first.acquire("cron/leader", "cron", { lease_id });
  await first.enqueue("cron/leader", "standby");
  const job = { period: "today", alert_after_ms: 3_600_000 };
  await runJob(first, "cron/daily", job, "succeeded");

  /** @param {Node} node @param {string} resource @param {number} holdMs */
  async function work(node, resource, holdMs) {
    const grant = await node.acquire(resource, `worker-${node.id}`, {
      ttl_ms: 10_000,
      wait_ms: 5000,
    });
    await sleep(holdMs);
    await node.release(grant);
  }
  let order = 0;
  const stops = nodes.flatMap((node) => [
    repeat(() => work(node, `orders/${order++}`, 0)),
    repeat(() => work(node, "payments/ledger", 100)),
    repeat(() => node.acquire("cron/leader", "latecomer"), 1000),
    repeat(() => node.acquire("cron/daily", "poller", { job }), 1000),
    repeat(() => node.post("/v1/leases/keep-alive", { lease_ids: [lease_id] }), 1000),
  ]);
  return () => Promise.all(stops.map((stop) => stop()));
}
