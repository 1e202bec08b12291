// Faults beside healthy traffic, each with a cause that only the test knows. From the overview, links lead to it.
//
// LEASEHOLD_DRILL_SHOTS names a directory for a screenshot of each page on the way.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { join } from "node:path";
import { test } from "node:test";
import { assertAccessible, enter, guest, open, shows, startCluster, until } from "./harness/index.js";
import { slowSyncs } from "./harness/process.js";
import { CLIENTS, DOMAINS, hundredCycles, NO_SHEDDING, repeat } from "./harness/traffic.js";

/** @typedef {import("./harness/cluster.js").Node} Node */
/** @typedef {import("node:test").TestContext} TestContext */

const SHOTS = process.env.LEASEHOLD_DRILL_SHOTS;

const SEED = process.env.LEASEHOLD_SEED ?? "1";
let draws = 0;

/** @param {number} below */
function randomInt(below) {
  draws += 1;
  return createHash("sha256").update(`${SEED} ${draws}`).digest().readUInt32BE() % below;
}

/** @template T @param {T[]} all */
const anyOf = (all) => all[randomInt(all.length)];

/** Three nodes, and healthy clients that share a hot lock. @param {TestContext} t */
async function stage(t, flags = NO_SHEDDING) {
  const disks = [slowSyncs(), slowSyncs(), slowSyncs()];
  const cluster = await startCluster(3, { hosts: disks, flags });
  t.after(cluster.stop);
  const [node] = await cluster.followers();
  /** @param {string} resource @param {string} client */
  const work = async (resource, client) =>
    node.release(await node.acquire(resource, client, { ttl_ms: 5000, wait_ms: 5000 }));
  for (const client of CLIENTS) repeat(t, () => work("ledger/hot", client), 200);
  repeat(t, () => hundredCycles(node, ["shop"]), 1000);
  /**
   * Sends a faulty request so many times, through each node in turn. A hundred healthy cycles follow each.
   * @param {number} times @param {number} status @param {(nth: number) => object} request
   */
  const amidHealthy = async (times, status, request, domains = DOMAINS) => {
    for (let nth = 0; nth < times; nth++) {
      const body = { ttl_ms: 600_000, ...request(nth) };
      const answer = await cluster.nodes[nth % 3].call("POST", "/v1/acquire-lock", body);
      assert.equal(answer.status, status, JSON.stringify(answer.body));
      await hundredCycles(node, domains);
    }
  };
  /** @param {string} name @param {string[]} more */
  const bind = (name, ...more) => node.command("policy", "bind", name, "--mode=enforce", ...more);
  return { cluster, disks, node, amidHealthy, bind };
}

/** Each run of `exec` has a new client id. @param {number} nth */
const execId = (nth) => `cron@host/${4000 + nth}`;

/**
 * Waits for `sign` on the overview. Then it follows the first link of the concern or the lock that
 * shows it, or else of any concern, and expects the page to name the cause.
 * @param {TestContext} t @param {Node} node @param {string | RegExp} sign
 * @param {(string | RegExp)[]} cause
 */
async function investigate(t, node, sign, cause) {
  const page = await open(t, node.ui());
  /** @param {number} step */
  const shoot = async (step) => {
    await page.evaluate(() => document.getElementById("live")?.click());
    await assertAccessible(page);
    const path = SHOTS && join(SHOTS, `${t.name.replaceAll(" ", "-")}-${step}.png`);
    if (path) await page.screenshot({ path, fullPage: true });
  };
  await shows(page, sign);
  await shoot(0);
  const leads = [
    page.locator("#health li", { hasText: sign }).locator("a"),
    page.locator("main td a.name", { hasText: sign }),
    page.locator("#health a"),
  ];
  for (const lead of leads) {
    if ((await lead.count()) === 0) continue;
    await enter(lead.first());
    for (const words of cause) await shows(page, words);
    return shoot(1);
  }
  assert.fail("the overview has no lead");
}

test("a stuck holder", async (t) => {
  const { node } = await stage(t);
  const [resource, holder] = [`${anyOf(DOMAINS)}/batch-${randomInt(1000)}`, anyOf(CLIENTS)];
  await node.acquire(resource, holder);
  await node.enqueue(resource, "next-in-line");
  await hundredCycles(node);
  await until("the wait is the oldest", async () => {
    const { items } = await node.get("/v1/locks", { state: "contended", sort: "waiting" });
    return items[0].resource === resource && Date.now() - Date.parse(items[0].waiting_since) > 3000;
  });
  await investigate(t, node, resource, [`${holder} holds the lock and keeps it`]);
});

test("a stuck holder whose rival only tries", async (t) => {
  const { node, amidHealthy } = await stage(t);
  const [resource, holder] = [`${anyOf(DOMAINS)}/sync-${randomInt(1000)}`, `hung-${randomInt(9)}`];
  await node.acquire(resource, holder);
  await amidHealthy(3, 409, (nth) => ({ resource, client_id: execId(nth) }));
  await investigate(t, node, resource, [holder, execId(2)]);
});

test("a job that loses every grant", async (t) => {
  const { node, amidHealthy } = await stage(t);
  const resource = `${anyOf(DOMAINS)}/job-${randomInt(1000)}`;
  await amidHealthy(3, 200, (nth) => ({ resource, client_id: execId(nth), ttl_ms: 1600, wait_ms: 20_000 }));
  await investigate(t, node, /3 grants .* all expired/, [resource, execId(2), "Expired"]);
});

test("a policy that denies too much", async (t) => {
  const { node, amidHealthy, bind } = await stage(t);
  const [good, bad] = [`rule-${randomInt(50)}`, `rule-${50 + randomInt(50)}`];
  await bind(good, "--pattern=ledger/**", "--policy=ttl-limits", "--set=max_ttl_ms=1h");
  await bind(bad, "--pattern=refunds/**", "--policy=required-metadata", "--set=keys=tikket");
  await amidHealthy(20, 403, (nth) => ({ resource: `refunds/${nth}`, client_id: anyOf(CLIENTS) }));
  await investigate(t, node, /denied \d+ of its last/, [bad, "tikket", "Whom it refused"]);
});

test("a policy that denies one client every time", async (t) => {
  const { node, amidHealthy, bind } = await stage(t);
  const [binding, client_id] = [`rule-${randomInt(50)}`, `payroll-${randomInt(9)}`];
  await bind(binding, "--pattern=payments/**", "--policy=required-metadata", "--set=keys=ticket");
  await amidHealthy(10, 403, (nth) => ({ resource: `payments/${nth}`, client_id }), ["payments"]);
  await investigate(t, node, /10 requests .* were all denied/, [binding, client_id]);
});

test("a policy that fails open on the requests of one client", async (t) => {
  const { node, amidHealthy, bind } = await stage(t);
  const [binding, client_id] = [`rule-${randomInt(50)}`, `payroll-${randomInt(9)}`];
  await node.command("policy", "push", "hostile", guest("hostile"));
  await bind(binding, "--pattern=payments/large/**", "--policy=hostile", "--set=does=trap", "--on-failure=open");
  await amidHealthy(3, 200, (nth) => ({ resource: `payments/large/${nth}`, client_id }));
  await investigate(t, node, "let 3 through unchecked", [binding, client_id]);
});

test("a policy that sheds a whole domain", async (t) => {
  const { node, amidHealthy, bind } = await stage(t);
  const [domain, client_id] = [`team-${randomInt(50)}`, `script-${randomInt(9)}`];
  await bind("brake", `--pattern=${domain}/**`, "--policy=load-shedding", "--set=max_inflight_percent=0");
  await amidHealthy(10, 429, (nth) => ({ resource: `${domain}/${nth}`, client_id }));
  await investigate(t, node, /last requests .* were all shed/, [`${domain} Domain`, client_id, "load-shedding"]);
});

// A flood exceeds what the cluster can serve, so no healthy traffic can be a hundred times as much.
test("a flood in one domain", async (t) => {
  const { node, disks } = await stage(t, []);
  const [domain, client] = [anyOf(DOMAINS), `script-${randomInt(9)}`];
  for (const disk of disks) disk.delaySyncs(20);
  let sent = 0;
  const one = () => ({ op: "acquire", resource: `${domain}/${sent++}`, client_id: client, ttl_ms: 600_000 });
  const flood = () => node.post("/v1/batch", { operations: Array.from({ length: 100 }, one) });
  const stops = Array.from({ length: 60 }, () => repeat(t, flood, 0));
  await until("the gate sheds", async () => {
    const { items } = await node.get("/v1/attention");
    return items.some((/** @type {any} */ item) => item.code === "shedding");
  });
  await Promise.all(stops.map((stop) => stop()));
  await investigate(t, node, /shed \d+ operations|were all shed/, [`${domain} Domain`, client]);
});

test("a slow disk", async (t) => {
  const { cluster, node, disks } = await stage(t);
  const { id } = anyOf(cluster.nodes);
  // A hundred cycles for each of the ten slow syncs that make a concern.
  for (let nth = 0; nth < 10; nth++) await hundredCycles(node);
  disks[id - 1].delaySyncs(150);
  await investigate(t, node, /syncs in the last/, [new RegExp(`node ${id}'s \\d+ syncs`)]);
});

test("a crashed leader", async (t) => {
  const { cluster, node } = await stage(t);
  const leader = await cluster.leader();
  await hundredCycles(node);
  await leader.kill();
  await cluster.leader();
  await until("the new leader serves a hundred cycles", () => hundredCycles(node).then(() => true, () => false));
  const cause = `Node ${leader.id} is unreachable`;
  await investigate(t, node, cause, [cause]);
});

test("through a crash and restart of the leader, a figure is true or marked", async (t) => {
  const cluster = await startCluster(3);
  t.after(cluster.stop);
  const [leader, [node]] = [await cluster.leader(), await cluster.followers()];
  await node.command("policy", "bind", "b", "--mode=enforce", "--pattern=no/**", "--policy=required-metadata", "--set=keys=k");
  /** The clients' own log. @type {{at: number, status: number}[]} */
  const log = [];
  const stop = repeat(t, async () => {
    const resource = `${log.length % 4 ? "yes" : "no"}/${log.length}`;
    const body = { resource, client_id: "c", ttl_ms: 600_000 };
    log.push({ status: (await node.call("POST", "/v1/acquire-lock", body)).status, at: Date.now() });
  }, 5);
  /** @param {number} more */
  const traffic = (more, total = log.length + more) => until("traffic", () => log.length > total);
  await traffic(200);
  await leader.restart();
  await leader.ready();
  await traffic(1000);
  await stop();

  const query = { window_ms: "300000" };
  /** @type {{gaps: {from: string, to: string}[]}} */
  const { gaps } = await node.get("/v1/journal", query);
  /** @param {{at: number}} answer */
  const isLost = ({ at }) => gaps.some(({ from, to }) => Date.parse(from) <= at && at <= Date.parse(to));
  const { acquire } = await node.get("/v1/performance", query);
  const counted = acquire.total.count;
  const grants = log.filter(({ status }) => status === 200);
  const least = grants.filter((grant) => !isLost(grant)).length;
  // The answer to one grant may be lost with the leader.
  const most = grants.length + 1;
  assert(least > 100 && counted > 0.95 * least && counted <= most, `${counted} for ${least} to ${most}`);

  const page = await open(t, node.ui(), { js: false });
  for (const name of ["", "performance"]) {
    await page.goto(node.ui(name, query));
    assert.equal(await page.getByText("Some statistics are missing").count(), 1);
    await shows(page, "New leader");
    assert.doesNotMatch(await page.innerText("main"), /No traffic|Data lost|≥/);
  }
  const denied = await page.innerText("#tile-denied strong");
  const atLeast = Number(denied);
  // One answer may be on its way.
  assert(atLeast > 0 && atLeast <= log.filter(({ status }) => status === 403).length + 1, denied);
});

test("the refusals that a follower has lost are marked", async (t) => {
  const cluster = await startCluster(3);
  t.after(cluster.stop);
  const [leader, [follower]] = [await cluster.leader(), await cluster.followers()];
  await until("the start is long past", async () => {
    const { window } = await leader.get("/v1/refusals");
    const times = window.changes.map((/** @type {{at: string}} */ it) => Date.parse(it.at));
    return Date.now() - Math.max(...times) > 5000;
  });
  const page = await open(t, leader.ui("performance"));
  assert.equal(await page.locator("#missing").count(), 0);
  await follower.kill();
  await until("the gap is long enough for a notice", async () => {
    const { gaps } = await leader.get("/v1/journal");
    return gaps.length > 0 && Date.parse(gaps[0].to) - Date.parse(gaps[0].from) > 1000;
  });
  await follower.restart();
  await follower.ready();
  await shows(page, "Some statistics are missing for");
  // Its stream must end before the nodes do.
  await page.goto("about:blank");
});
