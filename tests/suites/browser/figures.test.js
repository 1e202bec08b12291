// The performance and domains pages.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { enter, guest, open, shows, startCluster, tabTo, type } from "./harness/index.js";

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

/** @param {string} resource @param {string} client_id */
const ask = async (resource, client_id) =>
  (await node.call("POST", "/v1/acquire-lock", { resource, client_id, ttl_ms: 9000 })).body.code;

test("an idle node shows no figures, and an open data table fills with traffic", async (t) => {
  const page = await open(t, node.ui("performance"));
  await shows(page, "Nothing was refused");
  assert.doesNotMatch(await page.innerText("#operations"), /\d ms/);
  await tabTo(page.locator("#latency summary"));
  await page.keyboard.press("Enter");
  await node.acquire("first/lock", "worker");
  await page
    .locator("#latency td", { hasText: /\d m?s/ })
    .first()
    .waitFor();
  assert.match(String(await page.getAttribute("#latency .chart-line", "d")), /^M\d+ \d+/);
});

for (const js of [true, false]) {
  const mode = js ? "with JavaScript" : "without JavaScript";
  const odd = `<img src=x>"&#%+🔒${js}`;

  test(`latency narrows to a domain, a stage and a window ${mode}`, async (t) => {
    for (const lock of ["a", "b", "c"]) await node.acquire(`${odd}/${lock}`, "worker");
    const page = await open(t, node.ui("performance"), { js });
    for (const name of [odd, "Fsync", "15 min"]) await enter(page.getByRole("link", { name }));
    await shows(page, `Domain ${odd}`);
    await shows(page, "Fsync time");
    await shows(page, "3 grants");
    assert.equal(await page.locator("#latency .chart-line").count(), 2);
    assert.equal(await page.innerText(".segments [aria-current]"), "15 min");
  });

  test(`a domain's settings are saved, survive a conflict and are reset ${mode}`, async (t) => {
    const settings = async () => await node.get("/v1/domains", { domain: odd });
    const page = await open(t, node.ui("domains"), { js });
    await type(page.getByLabel("Domain", { exact: true }), odd);
    await enter(page.getByRole("button", { name: "Edit" }));
    await type(page.getByLabel("Share"), "4");
    await page.getByLabel("Latency under overload").selectOption("strict");
    await type(page.getByLabel("Reason"), "month end");
    await node.command("domains", "set", odd, "--share=2");
    await enter(page.getByRole("button", { name: "Save" }));
    await shows(page, "Share now");
    assert.equal((await settings()).share, 2);
    await enter(page.getByRole("button", { name: "Save" }));
    await shows(page, "Settings saved");
    const { share, strict_latency } = await settings();
    assert.deepEqual([share, strict_latency], [4, true]);
    if (js) {
      await page.goBack();
      assert.equal(await page.getByLabel("Share").inputValue(), "4");
      await page.goForward();
    }
    await enter(page.getByRole("link", { name: "Reset" }));
    await type(page.getByLabel("Reason"), "it is over");
    await enter(page.getByRole("button", { name: "Reset" }));
    await shows(page, "No domain has settings");
  });

  test(`a client's denial leads to its binding ${mode}`, async (t) => {
    const policy = `tickets-${js}`;
    await node.command("policy", "push", policy, guest("required-metadata"));
    const binding = [`--pattern=${policy}/**`, `--policy=${policy}`, "--set=keys=incident"];
    await node.command("policy", "bind", policy, ...binding);
    await node.command("policy", "enforce", policy);
    assert.equal(await ask(`${policy}/ledger`, odd), "policy_denied");
    await node.acquire(`busy/${js}`, "worker");
    assert.equal(await ask(`busy/${js}`, "latecomer"), "held");

    // A node shares the figures of a period for a moment, and the test before has read the default.
    const page = await open(t, node.ui("performance?window_ms=300000"), { js });
    await shows(page, "Lock held");
    const series = page.locator("#refusals .chart-legend li[class^=series]");
    assert.deepEqual(await series.allInnerTexts(), ["Denied by policy"]);
    await enter(page.locator("#refused tr", { hasText: policy }).getByRole("link", { name: "Denied by policy" }));
    const row = page.locator("#events tbody tr");
    const text = await row.innerText();
    for (const part of [odd, "incident"]) assert(text.includes(part), text);
    await enter(row.getByRole("link", { name: policy, exact: true }));
    assert((await page.innerText("h1")).includes(policy));
  });
}
