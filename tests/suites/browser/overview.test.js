// The overview of a new cluster, its figures and lists once locks arrive, and the search.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { enter, open, shows, startCluster } from "./harness/index.js";

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

test("the overview follows the first locks and leads to the oldest waiter", async (t) => {
  const page = await open(t, node.ui());
  const link = (/** @type {string | RegExp} */ name) => page.getByRole("link", { name });
  await shows(page, "Acquire your first lock");
  await shows(page, "leasehold demo");
  await shows(page, "No waiters");
  await link("Acquire P99: –").waitFor();

  for (const resource of ["b/early", "a/busy"]) {
    await node.acquire(resource, "holder");
    await node.enqueue(resource, "first");
  }
  await node.enqueue("a/busy", "second");
  for (const name of ["Locks: 2", "Waiters: 3", /^Acquire P99: \d/]) await link(name).waitFor();
  assert.equal(await page.getByText("Acquire your first lock").count(), 0);

  await enter(
    page.locator("#contended tbody tr:first-child").getByRole("link", { name: "b/early" }),
  );
  await page.getByRole("heading", { name: "b/early" }).waitFor();
});

test("the overview names holders, refused locks, denied clients and who changed a binding", async (t) => {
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
  for (const [list, hasText] of [
    ["#holders", "successor"],
    ["#most-refused", "jobs/report"],
    ["#denials", "payroll"],
  ]) {
    await page.locator(list, { hasText }).waitFor();
  }
  await shows(page, "anonymous saved the binding tickets");
  await shows(page, "Month end");
  await page.getByRole("link", { name: "Denied: 1" }).waitFor();
  await enter(page.getByRole("link", { name: "Stale holders: 1" }));
  await page.getByRole("link", { name: "paused" }).waitFor();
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
