// Real faults fire their alerts, and no others.
//
// The drills share a cluster and run in order. The rules keep their windows, so an alert on a rate
// outlasts its drill. The rule tests show that those clear.

import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { connect } from "node:net";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Node } from "../browser/harness/cluster.js";
import { freePort, temporaryDirectory, until } from "../browser/harness/process.js";
import { NOT_PROVOKED } from "./exceptions.js";
import { DISK_BYTES } from "./harness/disk.js";
import { bindPolicy, repeat, runJob } from "./harness/load.js";
import { queries, rules } from "./harness/shipped.js";
import { instance, startStage } from "./harness/stage.js";

const [QUEUE_MAX, CONNECTIONS_MAX] = [4, 200];
const { cluster, disks, prometheus, proxy, started, stop } = await startStage([
  `--queue-max=${QUEUE_MAX}`,
  `--connections-max=${CONNECTIONS_MAX}`,
]);
after(stop);
const [first] = cluster.nodes;

/** The alerts that the drills so far have waited for. */
const provoked = new Set();

/** @param {string} alert @param {Record<string, string>} labels */
async function fires(alert, labels = {}) {
  provoked.add(alert);
  const all = Object.entries({ alertname: `Leasehold${alert}`, alertstate: "firing", ...labels });
  const selector = `ALERTS{${all.map(([name, value]) => `${name}="${value}"`)}}`;
  await until(selector, () => prometheus.finds(selector));
}

/** @param {string} alert */
const clears = (alert) =>
  until(`${alert} clears`, async () => !(await prometheus.firing()).includes(alert));

/** @param {string} name @param {(t: import("node:test").TestContext) => Promise<void>} run */
const drill = (name, run) =>
  test(name, async (t) => {
    await run(t);
    const unexpected = (await prometheus.firing(started)).filter((alert) => !provoked.has(alert));
    assert.deepEqual(unexpected, []);
    for (const { annotations } of (await prometheus.get("alerts")).alerts) {
      assert.doesNotMatch(Object.values(annotations).join("\n"), /<error|<no value>|NaN| [ .]/);
    }
  });

/** @param {Node} node */
const port = (node) => Number(new URL(node.url).port);

// It comes first, because later faults can make the load's own workers late.
drill("a holder comes back after it has lost its lock", async () => {
  const { resource, token } = await first.acquire("reports/daily", "sleeper");
  await first.post("/v1/lock/force-release", { resource, token, reason: "drill", when: "now" });
  await first.call("POST", "/v1/release-lock", { resource, token });
  await fires("StaleHolders");
});

drill("a fence proxy stops a stale write", async () => {
  const { expr } =
    queries.find(({ name }) => name === "fencing: Stopped by a proxy") ?? assert.fail();
  await until("the panel shows none", () => prometheus.finds(`${expr} == 0`));
  const old = await proxy.node.acquire("files/1", "sleeper");
  await proxy.node.release(old);
  assert.equal(await proxy.write(await proxy.node.acquire("files/1", "successor")), 200);
  assert.equal(await proxy.write(old), 412);
  await until("the panel shows it", () => prometheus.finds(`${expr} > 0`));
});

drill("holders stop renewing", async (t) => {
  let job = 0;
  t.after(repeat(() => first.acquire(`jobs/${job++}`, "crashing", { ttl_ms: 2000 }), 50));
  await fires("ExpiriesHigh");
  await fires("WorkloadFailing", { code: "grants_lost" });
});

// These jobs stay troubled, so that a later drill can move the leader under their alerts.
drill("a job is removed, one hangs, one never succeeds, and one fails", async () => {
  const job = { alert_after_ms: 1000 };
  await runJob(first, "nightly/removed", job, "succeeded");
  await first.acquire("nightly/hung", "cron", { job });
  await runJob(first, "nightly/hopeless", job, "failed");
  await runJob(first, "nightly/broken", {}, "failed");
  for (const name of ["removed", "hung", "hopeless"]) {
    await fires("JobOverdue", { resource: `nightly/${name}` });
  }
  await fires("JobFailed", { resource: "nightly/broken" });
});

drill("a binding denies one client every time", async (t) => {
  await bindPolicy(first, "required-metadata", "payroll", "--mode=enforce", "--set=keys=ticket");
  t.after(repeat(() => first.acquire("payroll/run", "forgetful"), 20));
  await fires("WorkloadFailing", { code: "policy_denies" });
});

// It comes before the flood, after which LeaseholdShedding may fire.
drill("the database behind a domain with a hold target is slow, and recovers", async (t) => {
  await first.command("domains", "set", "accounts", "--hold-target=500ms");
  let [account, holdMs] = [0, 2000];
  const pay = async () => {
    const grant = await first.acquire(`accounts/${account++}`, "teller");
    await sleep(holdMs);
    await first.release(grant);
  };
  // Callers keep arriving, however slow the earlier ones are.
  t.after(repeat(async () => void pay().catch(() => {}), 20));
  await fires("HoldersSlow", { domain: "accounts" });
  const refused = 'sum(increase(leasehold_shed_total{reason="holders"}[5m] offset 5s))';
  await until("the refusals would have raised LeaseholdShedding", () =>
    prometheus.finds(`${refused} >= 100`),
  );
  holdMs = 0;
  const limited = "leasehold_domain_holders_limit or leasehold_domain_holders_slowdown";
  await until("the limit lifts", async () => !(await prometheus.finds(limited)));
});

drill("clients flood a full queue", async (t) => {
  await first.acquire("hot/item", "holder");
  for (let nth = 0; nth < QUEUE_MAX; nth++) await first.enqueue("hot/item", `waiter-${nth}`);
  t.after(repeat(() => first.acquire("hot/item", "flood", { wait_ms: 1000 }), 10));
  await fires("Shedding");
  await fires("WorkloadFailing", { code: "always_shed" });
});

drill("one disk is slow, then all are", async (t) => {
  t.after(() => disks.forEach((disk) => disk.delaySyncs(0)));
  const [follower] = await cluster.followers();
  disks[follower.id - 1].delaySyncs(150);
  await fires("FsyncSlow", { instance: instance(follower) });
  assert.equal((await prometheus.query('ALERTS{alertname="LeaseholdFsyncSlow"}')).length, 1);
  for (const disk of disks) disk.delaySyncs(260);
  await fires("AcquireSlow");
});

drill("the disk of a follower hangs", async () => {
  const [follower] = await cluster.followers();
  disks[follower.id - 1].delaySyncs(15_000);
  await fires("MemberUnfit");
  disks[follower.id - 1].delaySyncs(0);
  await clears("MemberUnfit");
});

drill("somebody starts a copy of a member", async (t) => {
  const [follower] = await cluster.followers();
  const dataDir = temporaryDirectory();
  cpSync(disks[follower.id - 1].dataDir, dataDir, { recursive: true });
  const flags = [`--peer-listen=127.0.0.1:${await freePort()}`];
  const copy = new Node(follower.id, await freePort(), flags, { dataDir });
  t.after(() => copy.kill());
  await fires("DuplicateNode");
});

drill("an enforced policy traps", async (t) => {
  await bindPolicy(first, "hostile", "reports", "--mode=enforce", "--set=does=trap");
  t.after(repeat(() => first.acquireFromMany("reports/daily"), 20));
  await fires("PolicyFailing", { policy: "hostile" });
  await fires("PolicyDown", { code: "policy_failing" });
});

drill("the leader's disk fills up, then all do", async (t) => {
  const leader = await cluster.leader();
  const [disk, labels] = [disks[leader.id - 1], { instance: instance(leader) }];
  const clearAll = () => disks.forEach((one) => one.clear());
  t.after(clearAll);
  let free = 0.09 * DISK_BYTES;
  disk.fill(free);
  await fires("DiskLow", labels);
  // In steps, to reach a reserve of any size without taking the last byte.
  while (!(await prometheus.finds("leasehold_storage_full == 1"))) {
    disk.fill((free *= 0.7));
    const noticed = `leasehold_storage_free_bytes < ${1.2 * free} or leasehold_storage_full == 1`;
    await until("the node notices", () => prometheus.finds(noticed));
  }
  await fires("DiskFull", labels);
  // A full leader hands over, so clients fail only when no quorum has space.
  for (const other of disks) if (other !== disk) other.fill(free / 2);
  t.after(repeat(() => leader.acquire("cron/backup", "retrying"), 10));
  await fires("OperationsFailing");
  await fires("ErrorBudgetBurn");
  clearAll();
  await clears("DiskFull");
  await clears("DiskLow");
});

drill("the disks are too slow for the clients' deadlines", async (t) => {
  t.after(() => disks.forEach((disk) => disk.delaySyncs(0)));
  for (const disk of disks) disk.delaySyncs(260);
  let sent = 0;
  const acquire = async () => {
    const body = JSON.stringify({ resource: `orders/${sent++}`, client_id: "hasty", ttl_ms: 2000 });
    const headers = { "Content-Type": "application/json", "Leasehold-Timeout-Ms": "100" };
    await (await fetch(`${first.url}/v1/acquire-lock`, { method: "POST", headers, body })).text();
  };
  t.after(repeat(acquire, 20));
  await fires("Overloaded");
});

drill("a client leaks connections", async (t) => {
  const leak = async () => {
    const socket = connect(port(first), "127.0.0.1").on("error", () => {});
    socket.resume().write(`GET /v1/cluster HTTP/1.1\r\nHost: ${instance(first)}\r\n\r\n`);
    t.after(() => socket.destroy());
  };
  t.after(repeat(leak));
  for (let nth = 0; nth < CONNECTIONS_MAX; nth++) await leak();
  await fires("BoundNear", { bound: "connections_max" });
  await fires("BoundReached", { bound: "connections_max" });
  await fires("NeedsAttention", { code: "connections_refused" });
});

drill("the leader keeps moving", async () => {
  const since = Date.now();
  for (let nth = 0; nth < 7; nth++) {
    const [next] = await cluster.followers();
    await next.command("cluster", "transfer", String(next.id));
    await next.ready();
  }
  await fires("LeaderFlapping");
  const overdue = 'count(ALERTS{alertname="LeaseholdJobOverdue", alertstate="firing"}) or vector(0)';
  const [{ values }] = await prometheus.query(overdue, since);
  assert.deepEqual(new Set(values), new Set([3]));
});

drill("a member starts as a cluster of its own", async (t) => {
  const [follower] = await cluster.followers();
  await follower.kill();
  await fires("NodeDown", { instance: instance(follower) });
  const { dataDir } = disks[follower.id - 1];
  const stray = new Node(follower.id, port(follower), [], { dataDir: `${dataDir}-stray` });
  t.after(() => stray.kill());
  await fires("TwoLeaders");
  await fires("MemberUnreachable");
  await stray.kill();
  await follower.restart();
  const restarts = `changes(process_start_time_seconds{instance="${instance(follower)}"}[1h])`;
  await until("the second restart is scraped", () => prometheus.finds(`${restarts} == 2`));
  await clears("TwoLeaders");
  await clears("MemberUnreachable");
  await follower.restart();
  await fires("NodeRestarting", { instance: instance(follower) });
});

drill("the leader is lost, and the quorum with it", async () => {
  const lost = [await cluster.leader(), (await cluster.followers())[0]];
  await Promise.all(lost.map((node) => node.kill()));
  await fires("NoLeader");
  await Promise.all(lost.map((node) => node.restart()));
  await clears("NoLeader");
  await clears("NodeDown");
});

drill("a member is removed and not replaced", async () => {
  await Promise.all(cluster.nodes.map((node) => node.ready()));
  const [leader, [follower]] = [await cluster.leader(), await cluster.followers()];
  await leader.command("cluster", "remove", String(follower.id), "--reason=drill");
  await fires("TwoVoters");
});

drill("all nodes die, and service discovery drops them", async () => {
  await cluster.stop();
  await fires("ClusterDown");
  prometheus.dropTargets();
  await fires("NotMonitored");
  await fires("ClusterDown");
});

test("every query ran through the faults, and those that were empty got data", async () => {
  for (const query of queries) {
    const hasData = await prometheus.hasData(query, started);
    assert(hasData, `${query.name} never had data`);
  }
});

test("the panel Needs attention showed a concern", async () => {
  const { expr } =
    queries.find(({ name }) => name === "overview: Needs attention") ?? assert.fail();
  assert((await prometheus.query(expr, started)).some(({ labels }) => labels.code === "no_leader"));
});

test("no fault of the cluster was blamed on slow holders", async () => {
  const blamed = await prometheus.query("group by (domain) (leasehold_domain_holders_slowdown)", started);
  assert.deepEqual(
    blamed.map(({ labels }) => labels.domain),
    ["accounts"],
  );
});

test("every alert has a drill or is listed", () => {
  const alerts = rules.flatMap(({ alert }) => alert?.replace("Leasehold", "") ?? []);
  assert.deepEqual(
    alerts.filter((alert) => !provoked.has(alert)).sort(),
    Object.keys(NOT_PROVOKED),
  );
});
