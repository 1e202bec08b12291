// Live updates: they arrive, and they do not disturb the reader.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, describe, test } from "node:test";
import {
  assertAccessible,
  open,
  shows,
  startCluster,
  tabTo,
  type,
  until,
  updates,
} from "./harness/index.js";

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

/**
 * Opens the list of three new locks, `domain`/b to `domain`/d.
 * @param {import("node:test").TestContext} t @param {string} domain @param {RegExp} [allow]
 */
async function openList(t, domain, allow) {
  /** @param {string} name */
  const acquire = (name) => node.acquire(`${domain}/${name}`, "worker");
  const [b, c] = await Promise.all(["b", "c", "d"].map(acquire));
  const page = await open(t, node.ui("locks", { prefix: `${domain}/` }), { allow });
  /** @param {string} name */
  const link = (name) => page.getByRole("link", { name: `${domain}/${name}`, exact: true });
  return { page, acquire, link, b, c };
}

test("htmx and its licence are those of the pinned package", () => {
  /** @param {string} path */
  const read = (path) => readFileSync(new URL(path, import.meta.url));
  for (const [ours, theirs] of [
    ["htmx.min.js", "dist/htmx.min.js"],
    ["htmx.LICENSE", "LICENSE"],
  ]) {
    assert(
      read(`../../../web/assets/${ours}`).equals(read(`../../node_modules/htmx.org/${theirs}`)),
      ours,
    );
  }
});

// These tests mostly wait for ticks.
describe("a live page", { concurrency: 5 }, () => {
  test("shows locks come and go, and keeps half-typed text with its caret", async (t) => {
    const { page, acquire, link, b } = await openList(t, "typing");
    const field = page.locator("main [name=search]");
    await type(field, "hlf");
    await page.keyboard.press("ArrowLeft");
    await page.keyboard.press("ArrowLeft");
    await node.release(b);
    await acquire("a");
    await link("a").waitFor();
    assert.equal(await link("b").count(), 0);
    await page.keyboard.type("a");
    assert.equal(await field.inputValue(), "half");
  });

  test("gives half-typed text back after an error page", async (t) => {
    const { page, link } = await openList(t, "error");
    const field = page.locator("main [name=search]");
    await type(field, "half");
    const body = await (await fetch(node.ui("nowhere"))).text();
    await page.route("**/locks?*", (route) => route.fulfill({ body }));
    await field.waitFor({ state: "detached" });
    await shows(page, "Not found");
    await page.unrouteAll();
    await link("b").waitFor();
    assert.equal(await field.inputValue(), "half");
  });

  test("keeps rows in place under the pointer, and updates their cells", async (t) => {
    const { page, acquire, link, b, c } = await openList(t, "pointer");
    await link("c").hover();
    const place = await link("c").boundingBox();
    await Promise.all([acquire("a1"), acquire("a2"), node.release(b), node.release(c)]);
    await node.acquire(c.resource, "successor");
    await shows(page, "successor");
    await shows(page, "The list has changed");
    assert.deepEqual(await link("c").boundingBox(), place);
    assert.match(await page.innerText("tr.gone"), /pointer\/b/);
    await assertAccessible(page);
    await page.mouse.move(0, 0);
    await link("a1").waitFor();
    assert.equal(await link("b").count(), 0);
  });

  test("keeps the focus on a row, also when its lock ends", async (t) => {
    const { page, link, c } = await openList(t, "focus");
    await tabTo(link("c"));
    await node.release(c);
    await page.locator("tr.gone").waitFor();
    assert.equal(await page.innerText(":focus"), c.resource);
  });

  test("keeps selected text", async (t) => {
    const { page, link, c } = await openList(t, "selection");
    await link("c").selectText();
    await node.release(c);
    await updates(page, 2);
    await shows(page, "Updates wait while text is selected");
    assert.equal(await page.evaluate(() => String(getSelection())), c.resource);
    await page.click("h1");
    await link("c").waitFor({ state: "detached" });
  });

  test("keeps open details and the scroll position", async (t) => {
    await node.acquire("details", "worker");
    const page = await open(t, node.ui("performance"), { width: 360 });
    await page.locator("[data-live] summary").first().press("Enter");
    await page.evaluate(() => scrollTo(0, 120));
    await updates(page, 2);
    assert.equal(await page.locator("[data-live] details[open] > :focus").count(), 1);
    assert.equal(await page.evaluate(() => scrollY), 120);
  });

  test("pauses and resumes by keyboard", async (t) => {
    const { page, acquire, link } = await openList(t, "pause");
    await tabTo(page.getByRole("button", { name: "Live" }));
    await page.keyboard.press("Space");
    await acquire("a");
    const witness = await page.context().newPage();
    await witness.goto(page.url());
    await updates(witness, 2);
    assert.equal(await link("a").count(), 0);
    await page.getByRole("button", { name: "Paused" }).press("Space");
    await link("a").waitFor();
  });

  test("asks for nothing while it is hidden", async (t) => {
    const { page, acquire, link } = await openList(t, "hidden");
    // Headless tabs are always visible.
    const hide = (value = true) =>
      page.evaluate((value) => {
        Object.defineProperty(document, "hidden", { value, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
      }, value);
    await updates(page);
    await hide();
    const witness = await page.context().newPage();
    await witness.goto(page.url());
    let requests = 0;
    page.on("request", () => requests++);
    await acquire("a");
    await updates(witness, 2);
    assert.equal(requests, 0);
    await hide(false);
    await link("a").waitFor();
  });

  test("polls where the stream is refused", async (t) => {
    const { page, acquire, link } = await openList(t, "polling", /503.*events/);
    await page.route("**/events", (route) => route.fulfill({ status: 503 }));
    await page.reload();
    await updates(page);
    await acquire("a");
    await link("a").waitFor();
  });
});

test("eight visible tabs stay live on HTTP/1.1, also when the one with the stream closes", async (t) => {
  const { page, acquire } = await openList(t, "tabs");
  const context = page.context();
  /** @type {Set<import("playwright-core").Request>} */
  const streams = new Set();
  context.on("request", (request) => request.url().endsWith("/events") && streams.add(request));
  context.on("requestfailed", (request) => streams.delete(request));
  await page.reload();
  while (context.pages().length < 8) await (await context.newPage()).goto(page.url());
  /** @param {string} name */
  const allShow = async (name) => {
    await acquire(name);
    for (const tab of context.pages()) await shows(tab, `tabs/${name}`);
  };
  await allShow("first");
  await allShow("second");
  const stream = await until("one stream is open", () =>
    streams.size === 1 ? [...streams][0] : null,
  );
  await stream.frame().page().close();
  await allShow("third");
});
