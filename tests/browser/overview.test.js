// The overview of a new cluster, and its figures once locks arrive.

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
