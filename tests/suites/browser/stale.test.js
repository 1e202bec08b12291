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
  await page.locator(".counts a", { hasText: "Stale holders" }).click();
  await shows(page, "inside a database is not reported to the service");
  const rows = page.locator("#events tbody tr");
  assert.equal(await rows.count(), 2);
  const told = (await rows.allInnerTexts()).join();
  assert.match(told, /Tried to release .+ after its grant had ended\s+payments.ledger\s+sleeper/);
  assert.match(told, /Failed a fence check/);
  await assertAccessible(page);

  await rows.getByRole("link", { name: RESOURCE }).first().click();
  const mark = await page.locator(".timeline circle title").textContent();
  assert.match(mark ?? "", RegExp(`^Token ${token} was used .+ after its end`));
  // The release named no client.
  const refused = page.locator("#refusals tr", { hasText: "Tried to release" });
  await refused.getByRole("link", { name: "sleeper" }).waitFor();
  await assertAccessible(page);

  await page.goto(node.ui("stale-holders", { client_id: "sleeper" }));
  assert.equal(page.url(), node.ui("journal", { client_id: "sleeper", kind: "stale_holder" }));
});
