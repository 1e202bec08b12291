// Charts that can be questioned, and pages for any period.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { click, enter, open, shows, startCluster, type, until } from "./harness/index.js";

/** @typedef {import("playwright-core").Page} Page */

const HOSTILE = `<img src=x onerror=alert(1)>"'&amp;`;
const LAST_MINUTE = { window_ms: "60000" };
const DRAGGED_STEPS = 3;

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

const resource = `${HOSTILE}/lock`;
await node.acquire(resource, `${HOSTILE} holder`);
await node.call("POST", "/v1/acquire-lock", { resource, client_id: HOSTILE, ttl_ms: 9000, wait_ms: 50 });
// A chart begins with the journal, so that of a new node has few steps.
await until("a drag fits into the chart", async () => {
  const { window } = await node.get("/v1/performance", LAST_MINUTE);
  return window.steps > DRAGGED_STEPS + 2;
});

/**
 * Pauses the page, and returns the step of the latency chart that has the grant, and its cells.
 * @param {Page} page
 */
async function busyStep(page) {
  await page.click("#live");
  const chart = page.locator("#latency");
  const plot = chart.locator("> svg");
  await plot.scrollIntoViewIfNeeded();
  const box = (await plot.boundingBox()) ?? assert.fail("the chart is hidden");
  const data = await chart.evaluate((figure) => ({ ...figure.dataset }));
  const row = chart.locator("tbody tr", { hasText: /\d\s[mµ]?s/ });
  const step = Number(await row.getAttribute("data-step"));
  return {
    step,
    cells: await row.locator("td").allTextContents(),
    /** @param {number} nth */
    startOf: (nth) => Number(data.from) + nth * Number(data.step),
    /** @param {number} nth */
    pointAt: (nth) => page.mouse.move(box.x + (box.width * (nth + 0.5)) / Number(data.steps), box.y + box.height / 2),
  };
}

/** The period in the page's URL. @param {Page} page */
function periodOf(page) {
  const query = new URL(page.url()).searchParams;
  return ["from", "to"].map((key) => Date.parse(query.get(key) ?? ""));
}

test("the crosshair shows the values of a step, and leaves with the pointer", async (t) => {
  const page = await open(t, node.ui("performance"));
  const { step, cells, pointAt } = await busyStep(page);
  await pointAt(step);
  await page.locator(".crosshair").waitFor();
  assert.deepEqual(await page.locator(".readout :is(strong, b)").allTextContents(), cells);
  assert.match(await page.innerText(".readout"), /P50.*P99/s);
  await page.mouse.move(0, 0);
  await page.locator(".readout").waitFor({ state: "detached" });
});

test("a drag zooms in on its steps, but on no less than three minutes", async (t) => {
  const page = await open(t, node.ui("performance", LAST_MINUTE));
  const { startOf, pointAt } = await busyStep(page);
  await pointAt(0);
  await page.mouse.down();
  await pointAt(DRAGGED_STEPS - 1);
  await shows(page, "Release to zoom in");
  await Promise.all([page.waitForEvent("load"), page.mouse.up()]);
  assert.equal(await page.innerText("h1"), "Performance");
  assert.deepEqual(periodOf(page), [startOf(DRAGGED_STEPS) - 180_000, startOf(DRAGGED_STEPS)]);
  await shows(page, "1 grant");
});

test("a click opens the journal of its step", async (t) => {
  const page = await open(t, node.ui("performance"));
  const { step, startOf, pointAt } = await busyStep(page);
  await pointAt(step);
  await page.mouse.down();
  await Promise.all([page.waitForEvent("load"), page.mouse.up()]);
  assert.equal(await page.innerText("h1"), "Journal");
  assert.deepEqual(periodOf(page), [startOf(step), startOf(step + 1)]);
  assert.equal(await page.getByRole("alert").count(), 0);
});

test("without JavaScript, a form opens a period, and the data table its journal", async (t) => {
  const page = await open(t, node.ui("performance", { domain: HOSTILE, ...LAST_MINUTE }), { js: false });
  await page.getByText("Other period").click();
  await type(page.getByLabel("From"), "10 min ago");
  await enter(page.getByRole("button", { name: "Show" }));
  await shows(page, `Domain ${HOSTILE}`);
  await shows(page, "1 grant");
  const [from] = periodOf(page);
  assert(Math.abs(Date.now() - from - 600_000) < 60_000, `the link keeps its time: ${page.url()}`);
  await page.locator("#latency summary").click();
  await click(page.locator("#latency tbody tr", { hasText: /\d\s[mµ]?s/ }).getByRole("link"));
  assert.equal(await page.innerText("h1"), "Journal");
  assert.equal(await page.getByLabel("Domain").inputValue(), HOSTILE);
});

test("without JavaScript, the period steps, zooms out and follows through the menu", async (t) => {
  const page = await open(t, node.ui("", { window_ms: "300000" }), { js: false, width: 390 });
  /** @param {string} name */
  const follow = (name) => click(page.getByRole("link", { name, exact: true }).first());
  assert(await page.getByRole("link", { name: "Later" }).isDisabled());
  await follow("Earlier");
  const [from, to] = periodOf(page);
  assert.equal(to - from, 300_000);
  await follow("Earlier");
  assert.deepEqual(periodOf(page), [from - 300_000, from]);
  for (const name of ["Locks", "Journal", "Performance"]) {
    await page.getByRole("button", { name: "Menu" }).click();
    await follow(name);
  }
  await follow("Zoom out");
  assert.deepEqual(periodOf(page), [from - 600_000, to]);
  await follow("Later");
  assert.equal(page.url(), node.ui("performance", { window_ms: "900000" }));
});

/** Each with the rest of its query. @type {Record<string, Record<string, string>>} */
const PAGES_WITH_A_PERIOD = {
  "": {},
  journal: {},
  performance: {},
  "stale-holders": {},
  domain: { domain: HOSTILE },
  lock: { resource },
  job: { resource },
};

/** @type {[string, Record<string, string>, RegExp][]} */
const BAD_PERIODS = [
  ["reversed", { from: "5 min ago", to: "10 min ago" }, /The period is reversed/],
  ["in the future", { from: "2999-01-01 03:00" }, /is in the future/],
  ["too old", { from: "2020-01-01 03:00", to: "2020-01-01 04:00" }, /does not cover this (period|time)/],
];

for (const [fault, period, words] of BAD_PERIODS) {
  test(`a period that is ${fault} gets a page that says so, and no chart`, async (t) => {
    const page = await open(t, "about:blank", { js: false });
    for (const [name, subject] of Object.entries(PAGES_WITH_A_PERIOD)) {
      await t.test(name || "overview", async () => {
        await page.goto(node.ui(name, { ...subject, ...period }));
        assert.match(await page.innerText("main"), words);
        assert.equal(await page.locator(".chart").count(), 0);
        assert.equal(await page.locator("#field-from").count(), 1, "the form stays");
      });
    }
  });
}

test("hostile names stay text in lists, tooltips and the crosshair", async (t) => {
  const page = await open(t, "about:blank");
  for (const url of [
    node.ui(),
    node.ui("journal"),
    node.ui("search", { q: "<img" }),
    node.ui("client", { client_id: HOSTILE }),
    node.ui("job", { resource }),
    node.ui("domain", { domain: HOSTILE }),
    node.ui("lock", { resource }),
  ]) {
    await page.goto(url);
    await shows(page, HOSTILE);
    assert.equal(await page.locator("main img").count(), 0, url);
  }
  assert.equal(await page.locator(".timeline > span").first().getAttribute("title"), `${HOSTILE} holder`);

  await page.goto(node.ui("performance", { domain: HOSTILE }));
  const { step, pointAt } = await busyStep(page);
  await pointAt(step);
  await page.locator(".readout").waitFor();
  assert.equal(await page.locator("img[src=x]").count(), 0);
  await page.mouse.down();
  await Promise.all([page.waitForEvent("load"), page.mouse.up()]);
  assert.equal(await page.getByLabel("Domain").inputValue(), HOSTILE);
});
