// The overview of a new cluster, its figures and lists once locks arrive, and the search.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { enter, open, shows, startCluster, until } from "./harness/index.js";

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

test("the overview follows the first locks and leads to the oldest waiter", async (t) => {
  const page = await open(t, node.ui());
  const link = (/** @type {string | RegExp} */ name) => page.getByRole("link", { name });
  await shows(page, "Acquire your first lock");
  await shows(page, "leasehold demo --listen 127.0.0.1:0");
  await link("Acquire P99: –").waitFor();

  for (const resource of ["b/early", "a/busy"]) {
    await node.acquire(resource, "holder");
    await node.enqueue(resource, "first");
  }
  await node.enqueue("a/busy", "second");
  for (const name of ["Locks: 2", "Waiters: 3", /^Acquire P99: \d/]) await link(name).waitFor();
  assert.equal(await page.getByText("Acquire your first lock").count(), 0);

  await enter(
    page.locator("#holders tbody tr:first-child").getByRole("link", { name: "b/early" }),
  );
  await page.getByRole("heading", { name: "b/early" }).waitFor();
});

test("the overview names holders, stale holders, denied clients and who changed a binding", async (t) => {
  const rule = ["--pattern=pay/**", "--policy=required-metadata", "--set=keys=ticket"];
  await node.command("policy", "bind", "tickets", "--mode=enforce", "--reason=Month end", ...rule);
  const { token } = await node.acquire("jobs/report", "paused");
  const grant = { resource: "jobs/report", token };
  await node.post("/v1/lock/force-release", { ...grant, reason: "It hangs", when: "now" });
  await node.call("POST", "/v1/renew-lock", grant);
  await node.acquire("jobs/report", "successor");
  for (const resource of ["jobs/report", "pay/salaries"])
    await node.call("POST", "/v1/acquire-lock", { resource, client_id: "payroll", ttl_ms: 9000 });

  const page = await open(t, node.ui());
  await page.locator("#holders", { hasText: "successor" }).waitFor();
  for (const hasText of [/Stale holder.*paused/s, /Denied.*payroll/s, /tickets.*Month end.*anonymous/s]) {
    await page.locator("#events tr", { hasText }).waitFor();
  }
  await page.getByRole("link", { name: "Denied by policy: 1" }).waitFor();
  for (const answer of ["#health", "#holders", "#tile-p99", "#tile-shed"]) {
    const isOnFirstScreen = await page.$eval(answer, (it) => it.getBoundingClientRect().bottom <= innerHeight);
    assert(isOnFirstScreen, answer);
  }
});

test("a part of a name finds its lock behind a thousand later grants", async (t) => {
  await node.release(await node.acquire("backup/nightly-eu", "cron"));
  for (let batch = 0; batch < 10; batch++) {
    const operations = Array.from({ length: 100 }, (_, nth) => ({
      op: "acquire",
      resource: `orders/${batch}-${nth}`,
      client_id: "shop",
      ttl_ms: 600_000,
    }));
    await node.post("/v1/batch", { operations });
  }
  await shows(await open(t, node.ui("search", { q: "NIGHTLY" })), "backup/nightly-eu");
});

test("five elections leave a queue of seven in the first row, and their standbys are no waiters", async (t) => {
  const own = await startCluster(1);
  t.after(own.stop);
  const [fresh] = own.nodes;
  const candidate = { metadata: { "leasehold.election": "true" } };
  for (let nth = 0; nth < 5; nth++) {
    await fresh.acquire(`leaders/${nth}`, `leader-${nth}`, candidate);
    for (const standby of ["a", "b"]) await fresh.enqueue(`leaders/${nth}`, `standby-${standby}`, candidate);
  }
  await fresh.acquire("work/import", "slow-job");
  for (let nth = 0; nth < 7; nth++) await fresh.enqueue("work/import", `worker-${nth}`);

  const page = await open(t, fresh.ui());
  await page.getByRole("link", { name: "Waiters: 7" }).waitFor();
  const [queue, ...elections] = await page.locator("#holders tbody tr").allInnerTexts();
  assert.match(queue, /^work\/import\s+slow-job\s.*\s7\s/s);
  assert.equal(elections.length, 4);
  for (const row of elections) assert.match(row, /^leaders\/(\d)\s+Election\s+leader-\1\s.*\s2 standbys/s);
  // Its stream must end before the node does.
  await page.goto("about:blank");
});

test("a concern that lasts is one event, although its latest lock changes", async (t) => {
  const own = await startCluster(1);
  t.after(own.stop);
  const [fresh] = own.nodes;
  const rule = ["--pattern=pay/**", "--policy=required-metadata", "--set=keys=ticket"];
  await fresh.command("policy", "bind", "tickets", "--mode=enforce", ...rule);
  let sent = 0;
  await until("the concern has lasted for seconds", async () => {
    const request = { resource: `pay/${sent++}`, client_id: "payroll", ttl_ms: 9000 };
    await fresh.call("POST", "/v1/acquire-lock", request);
    /** @type {{entries: {at: string, until: string, detail: string}[]}} */
    const { entries } = await fresh.get("/v1/journal", { kind: "concern" });
    const denied = entries.filter(({ detail }) => detail.includes("were all denied"));
    const times = denied.flatMap((entry) => [Date.parse(entry.at), Date.parse(entry.until)]);
    return Math.max(...times) - Math.min(...times) >= 3000;
  });
  const page = await open(t, fresh.ui(), { js: false });
  const rows = page.locator("#events tbody tr", { hasText: "were all denied" });
  const listed = await rows.allInnerTexts();
  assert.equal(listed.length, 1, listed.join("\n"));
});
