// What holds on every page: it fits, it is accessible, it works by keyboard and without JavaScript,
// its links lead somewhere, and updates do not shift it. A follower serves the pages.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, describe, test } from "node:test";
import {
  BUSY,
  FULL,
  ODD_NAMES,
  assertAccessible,
  open,
  playScene,
  startCluster,
  until,
  updates,
} from "./harness/index.js";
import { scenePages } from "./harness/pages.js";

/** @typedef {import("playwright-core").Page} Page */

// The tokens have 16 digits, the most that a page must show.
const flags = [`--token-floor=${2 ** 52}`];
const [cluster, unused] = await Promise.all([startCluster(3, { flags }), startCluster(1)]);
after(() => Promise.all([cluster.stop(), unused.stop()]));
const scene = await playScene(await cluster.leader());
after(scene.stop);
const [node] = await cluster.followers();
for (const name of ODD_NAMES)
  await node.acquire(name, name.slice(0, 256), { metadata: { note: name.slice(0, 256) } });

const pages = await scenePages(node);
const long = ODD_NAMES.reduce((a, b) => (a.length > b.length ? a : b));
const longJob = long.replace("odd", "job");
await node.run(longJob, long.slice(0, 256), { period: long.slice(0, 64) }, { outcome: "failed" });
const lists = [
  "",
  "locks",
  "jobs",
  "clients",
  "leases",
  "history",
  "performance",
  "domains",
  "policies",
  "cluster",
  "audit",
];
const states = {
  "long name": node.ui("lock", { resource: long }),
  "long client": node.ui("client", { client_id: long.slice(0, 256) }),
  "long job": node.ui("jobs", { resource: longJob }),
  "free lock": node.ui("lock", { resource: "never/used" }),
  "error of a page": node.ui("nowhere"),
  "error of a block": node.ui("locks", { state: long }),
  ...Object.fromEntries(
    lists.map((page) => [`empty ${page || "overview"}`, unused.nodes[0].ui(page)]),
  ),
};
const router = readFileSync(new URL("../../../web/src/pages/mod.rs", import.meta.url), "utf8");
const routes = [...router.matchAll(/^ +"(.*)" +(?!Export)(\w+) /gm)].map(([, name, kind]) => ({
  name: name || "overview",
  kind,
}));

test("the sweep knows every route", () => {
  assert(routes.length > 20);
  assert.deepEqual(
    routes.filter(({ name }) => !(name in pages)),
    [],
  );
});

/** @param {Page} page @param {number} width */
async function assertFits(page, width) {
  await page.setViewportSize({ width, height: 900 });
  const excess = await page.$eval("html", (root) => root.scrollWidth - root.offsetWidth);
  assert(excess <= 0, `the page is ${excess} px wider than a window of ${width} px`);
}

/** @param {Page} page */
async function assertWholeButtons(page) {
  const broken = await page.$$eval("button, .button", (all) =>
    all.flatMap((button) => {
      const text = document.createRange();
      text.selectNodeContents(button);
      const boxes = [...text.getClientRects()];
      const wraps = boxes.some((box) => box.top >= boxes[0].bottom - 1 && box.height > 0);
      return wraps ? [button.textContent] : [];
    }),
  );
  assert.deepEqual(broken, [], "buttons whose text wraps");
}

/** A name may end in an ellipsis, but a badge or a button is whole. @param {Page} page */
async function assertNothingClipped(page) {
  const clipped = await page.$$eval("td :is(.badge, .button, .status)", (all) =>
    all.flatMap((one) => {
      const cell = one.closest("td") ?? one;
      const excess = one.getBoundingClientRect().right - cell.getBoundingClientRect().right;
      return excess > 1 ? [one.textContent] : [];
    }),
  );
  assert.deepEqual(clipped, [], `clipped at ${page.viewportSize()?.width} px`);
}

/** A token is on one line, and within its cell. @param {Page} page */
async function assertWholeTokens(page) {
  const broken = await page.evaluate(() => {
    const found = [];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    for (let text = texts.nextNode(); text; text = texts.nextNode()) {
      const token = /\b45\d{14}\b/.exec(text.textContent ?? "");
      const cell = text.parentElement?.closest("td, dd, p, h1, div");
      if (!token || !cell) continue;
      const digits = document.createRange();
      digits.setStart(text, token.index);
      digits.setEnd(text, token.index + token[0].length);
      const lines = [...digits.getClientRects()];
      const { right } = cell.getBoundingClientRect();
      const room = right - parseFloat(getComputedStyle(cell).paddingRight);
      if (lines.length > 1 || lines.some((line) => line.right > room + 1)) found.push(cell.outerHTML);
    }
    return found.slice(0, 3);
  });
  assert.deepEqual(broken, [], `broken tokens at ${page.viewportSize()?.width} px`);
}

/** The columns of fixed width leave room for those of names, which have none. @param {Page} page */
async function assertRoomForNames(page) {
  const squeezed = await page.$$eval("table:has(.w-token) thead th:not([class])", (all) =>
    all.filter((head) => head.checkVisibility() && head.clientWidth < 112).map((it) => it.textContent),
  );
  assert.deepEqual(squeezed, [], `squeezed at ${page.viewportSize()?.width} px`);
}

/** Tab reaches every control, and the focus is seen on each. @param {Page} page */
async function assertKeyboard(page) {
  const missed = await page.evaluateHandle(() => {
    const controls =
      "a[href], button, input:not([type=radio]:not(:checked)), select, textarea, summary";
    // A mark of the strip is for pointers. Its incident has a link that zooms in too. So is the
    // bar of a run, which has a row in its job's table.
    const all = [...document.querySelectorAll(`:is(${controls}):not(:disabled, .strip a, .runs a)`)];
    const left = new Set(
      all.filter((control) => control.checkVisibility({ visibilityProperty: true })),
    );
    addEventListener("keydown", () => {
      const control = document.activeElement ?? document.body;
      const { top, bottom, right, left: start } = control.getBoundingClientRect();
      const inView = bottom > 0 && top < innerHeight && right > 0 && start < innerWidth;
      if (inView && getComputedStyle(control).outlineStyle !== "none") left.delete(control);
    });
    return left;
  });
  // Scrolling areas are stops too, so one press for each control may not be enough.
  for (let round = 0; round < 40; round++) {
    const count = await missed.evaluate((left) => left.size);
    if (count === 0) break;
    await Promise.all(Array.from({ length: count }, () => page.keyboard.down("Tab")));
  }
  assert.deepEqual(await missed.evaluate((left) => [...left].map((one) => one.outerHTML)), []);
}

const followed = new Set();

/** Links are relative. One of each form is followed. @param {Page} page */
async function assertLinks(page) {
  const links = await page.$$eval("[href]:not(#other-nodes a), [src], [action]", (all) =>
    all.map(
      (one) =>
        one.getAttribute("href") ?? one.getAttribute("src") ?? one.getAttribute("action") ?? "",
    ),
  );
  for (const link of links) assert.doesNotMatch(link, /^(\/|\w+:)/);
  for (const link of await page.$$eval("a[href]:not(#other-nodes a)", (all) =>
    all.map((a) => a.getAttribute("href")),
  )) {
    const url = new URL(link ?? "", page.url());
    const form = `${url.origin}${url.pathname}?${[...url.searchParams.keys()]}`;
    if (followed.has(form)) continue;
    followed.add(form);
    const response = await fetch(url);
    assert(!(await response.text()).includes(`role="alert"`), `${url} shows an error`);
    assert.equal(response.status, 200, url.href);
  }
}

/** Between them they have tiles, charts, tables and a timeline. The long form takes all views. */
const BUSIEST_VIEWS = ["overview", "locks", "lock", "performance", "cluster"];

/** Axe is slow, so the short form has only one look of a page. @type {[number, "dark" | "light"][]} */
const LOOKS = FULL
  ? [
      [360, "dark"],
      [360, "light"],
      [1440, "dark"],
      [1440, "light"],
    ]
  : [[1440, "light"]];

test("every page", async (t) => {
  const page = await open(t, "about:blank");
  const plain = await open(t, "about:blank", { js: false });
  for (const [name, url] of Object.entries({ ...pages, ...states })) {
    await t.test(name, async () => {
      // These nodes are open, so they have no credential to revoke.
      const failing = name.startsWith("error") || name === "revoke-credential";
      const response = await plain.goto(url);
      const policy = response?.headers()["content-security-policy"] ?? "";
      assert.match(policy, /default-src 'none'/);
      assert.doesNotMatch(policy, /unsafe|\*/);
      const alerts = await plain.locator("[role=alert]").allInnerTexts();
      assert.equal(alerts.length > 0, failing, String(alerts));
      assert.match(await plain.innerText("#as-of"), /As of \d\d:\d\d:\d\d UTC/);
      const scripted = plain.locator("button[type=button]:not([popovertarget]):visible");
      assert.equal(await scripted.count(), 0, "a dead button");
      if (!failing) await assertLinks(plain);
      for (const width of [1440, 1280, 1150, 390]) {
        await assertFits(plain, width);
        await assertNothingClipped(plain);
        await assertWholeTokens(plain);
        if (width > 390) await assertRoomForNames(plain);
      }
      await assertWholeButtons(plain);
      await assertFits(plain, 360);
      const scrolling = await plain.$$eval(".table:has(th.aside), .table.narrow", (all) =>
        all.filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.ariaLabel),
      );
      assert.deepEqual(scrolling, [], "tables that scroll sideways on a phone");

      // These are other states of the same pages.
      if (!FULL && name in states) return;
      await page.goto(url);
      // Axe and the walk by keyboard need a page that stands still.
      await page.evaluate(() => document.getElementById("live")?.click());
      for (const [width, colorScheme] of LOOKS) {
        await assertFits(page, width);
        await page.emulateMedia({ colorScheme });
        await assertAccessible(page);
      }
      if (FULL || BUSIEST_VIEWS.includes(name)) await assertKeyboard(page);
    });
  }
});

test("on a phone, a row of the history keeps every column in view", async (t) => {
  const page = await open(t, pages.history, { js: false });
  await assertFits(page, 360);
  const cells = page.locator("#grants tbody tr", { hasText: BUSY }).first().locator("td");
  assert.equal(await cells.count(), await page.locator("#grants th").count());
  const cut = await cells.evaluateAll((all) =>
    all.flatMap((cell) => {
      const { width, right } = cell.getBoundingClientRect();
      const isWhole = width > 0 && right <= innerWidth && cell.scrollWidth <= cell.clientWidth;
      return isWhole ? [] : [cell.textContent];
    }),
  );
  assert.deepEqual(cut, []);
});

test("on a phone, the Journal's first event is in the upper half of the screen", async (t) => {
  const page = await open(t, pages.journal, { js: false, width: 390 });
  const { y } = (await page.locator("#events summary").first().boundingBox()) ?? assert.fail();
  assert(y < 450, `${y} px down`);
});

describe("no layout shift", { concurrency: 5 }, () => {
  for (const { name } of routes.filter(({ kind }) => kind === "View")) {
    if (!FULL && !BUSIEST_VIEWS.includes(name)) continue;
    test(name, async (t) => {
      const page = await open(t, pages[name]);
      const shifts = await page.evaluateHandle(() => {
        /** @type {string[]} */
        const seen = [];
        new PerformanceObserver((list) => {
          for (const { value, sources } of /** @type {any[]} */ (list.getEntries())) {
            // A figure that gains a digit moves its own text by a few pixels.
            if (value > 0.001) seen.push(`${value}: ${sources[0]?.node?.outerHTML?.slice(0, 200)}`);
          }
        }).observe({ type: "layout-shift" });
        return seen;
      });
      // A row that comes, goes or changes its rank has to move others.
      const rows = () =>
        page.$$eval("main tr:visible", (all) => String(all.map(({ id }) => id)));
      // In a longer span, a row could come and go unseen.
      for (let span = 0; span < (FULL ? 5 : 1); span++) {
        await until("updates keep the same rows", async () => {
          const before = await rows();
          await shifts.evaluate((seen) => seen.splice(0));
          await updates(page, 2);
          return (await rows()) === before;
        });
        assert.deepEqual(await shifts.jsonValue(), []);
      }
    });
  }
});
