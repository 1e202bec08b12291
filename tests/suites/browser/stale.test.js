// One worker comes back too late. From the overview, links lead to it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, open, shows, startCluster } from "./harness/index.js";

const RESOURCE = "payments/ledger";
/** A hundred times the requests of the paused worker. */
const HEALTHY_CYCLES = 150;

test("a paused worker is found beside a hundred times as much healthy traffic", async (t) => {
  const cluster = await startCluster(3);
  t.after(cluster.stop);
  const [node] = await cluster.followers();
  const { token } = await node.acquire(RESOURCE, "sleeper", { ttl_ms: 2000 });
  for (let cycle = 0; cycle < HEALTHY_CYCLES; cycle++)
    await node.release(await node.acquire(`payments/${cycle}`, "healthy"));
  await node.acquire(RESOURCE, "successor", { wait_ms: 30_000 });
  const late = { resource: RESOURCE, token };
  assert.equal((await node.post("/v1/fence/check", late)).current, false);
  assert.equal((await node.call("POST", "/v1/release-lock", late)).status, 410);

  const page = await open(t, node.ui());
  await page.locator('main a[href^="stale-holders"]').first().click();
  await shows(page, "inside a database is not reported to the service");
  await shows(page, "1 late release, 1 failed fence check");
  const rows = page.locator("#stale-holders tbody tr");
  assert.equal(await rows.count(), 1);
  assert.match(await rows.innerText(), /sleeper.+Expired\s+[\d.]+\sm?s/s);
  await assertAccessible(page);

  await rows.getByRole("link", { name: RESOURCE }).click();
  const mark = await page.locator(".timeline circle title").textContent();
  assert.match(mark ?? "", RegExp(`^Token ${token} was used .+ after its end: 1 late release`));
  assert.match(await rows.innerText(), /sleeper/);
  // The release named no client.
  await page.locator("#refusals").getByRole("link", { name: "sleeper" }).waitFor();
  await assertAccessible(page);

  await page.setViewportSize({ width: 360, height: 900 });
  for (const url of [page.url(), node.ui("stale-holders")]) {
    await page.goto(url);
    const heading = page.locator("#stale-holders th", { hasText: "Late by" });
    assert(await heading.evaluate((cell) => cell.scrollWidth <= cell.clientWidth), `"Late by" is cut at ${url}`);
  }
});
