// The journeys through locks, clients, leases, the history and the audit.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ODD_NAMES, assertAccessible, enter, guest, open, shows } from "./harness/index.js";
import { startCluster, tabTo, type, until, updates } from "./harness/index.js";

/** @typedef {import("playwright-core").Page} Page */

const cluster = await startCluster(1);
after(cluster.stop);
const [node] = cluster.nodes;

/** @param {Page} page @param {string} name */
const follow = (page, name) => enter(page.locator("main").getByRole("link", { name }).first());
/** @param {string} resource */
const holders = async (resource) => (await node.get("/v1/lock", { resource })).holders;
/** @param {Page} page */
const listed = (page) => page.locator("tbody td:first-child").allTextContents();

/** @param {Page} page @param {string} name @param {string} text */
async function submit(page, name, text) {
  const field = page.getByRole("textbox", { name });
  await type(field, text);
  await enter(field);
}

for (const js of [true, false]) {
  const mode = `JavaScript ${js ? "on" : "off"}`;

  test(`a stuck lock is drained, then ended at once, ${mode}`, async (t) => {
    const resource = `stuck/${js}`;
    const { token } = await node.acquire(resource, "hung");
    await node.enqueue(resource, "next");
    const page = await open(t, node.ui("lock", { resource }), { js });
    await follow(page, "Force release");
    await shows(page, "cannot stop the holder's process");
    await submit(page, "Reason", "It hangs");
    await shows(page, "hung holds the lock, but is draining");
    assert.equal((await holders(resource))[0].token, token);

    await follow(page, "Force release");
    await tabTo(page.getByRole("radio", { name: /^Drain/ }));
    await page.keyboard.press("ArrowDown");
    await submit(page, "Reason", "x".repeat(513));
    await shows(page, "512");
    assert.equal(await page.getByLabel("Reason").inputValue(), "x".repeat(513));
    if (js) await assertAccessible(page);
    await submit(page, "Reason", "<b>Host</b> is down");
    assert.equal((await holders(resource))[0].client_id, "next");
    assert.match(await page.innerText(`#grant-${token}`), /hung.*Force-released\s+<b>Host<\/b>/s);
    await page.goto(node.ui("audit"));
    assert.match(await page.innerText("tbody tr"), /now.*stuck.*is down.*127\.0\.0\.1.*Done/s);
  });

  test(`a lease is revoked, but not without a reason, ${mode}`, async (t) => {
    const [client_id, resource] = [`batch-${js}`, `batch/${js}`];
    const { lease_id } = await node.post("/v1/leases", { client_id, ttl_ms: 600_000 });
    await node.acquire(resource, client_id, { lease_id });
    const page = await open(t, node.ui("clients", { client_id }), { js });
    await follow(page, client_id);
    await follow(page, "Revoke");
    await shows(page, resource);
    await submit(page, "Reason", " ");
    await shows(page, "is required");
    assert.equal((await holders(resource)).length, 1);
    await submit(page, "Reason", "Retired");
    await shows(page, "Lease revoked");
    assert.equal((await node.get("/v1/grants", { resource })).items[0].ended_by.reason, "Retired");
    await page.goto(node.ui("revoke", { lease_id }));
    assert.equal(await page.getByRole("button", { name: "Revoke" }).count(), 0);
  });
}

test("a forced release spares a holder that came after the form", async (t) => {
  const old = await node.acquire("raced", "old");
  const page = await open(t, node.ui("force-release", { resource: "raced", token: old.token }));
  await node.release(old);
  await node.acquire("raced", "new");
  await submit(page, "Reason", "Too late");
  await shows(page, `Token ${old.token} no longer holds this lock`);
  const [holder] = await holders("raced");
  assert.deepEqual([holder.client_id, Boolean(holder.draining)], ["new", false]);
});

test("a lock shows renewals, its policy, why a client waits, and a deadlock", async (t) => {
  await node.command("policy", "push", "limits", guest("ttl-limits"));
  const binding = ["--pattern=why/**", "--policy=limits", "--set=max_ttl_ms=3600000"];
  await node.command("policy", "bind", "why", ...binding, "--reason=Test");
  await node.command("policy", "enforce", "why", "--reason=Test");
  const { resource, token } = await node.acquire("why/a", "a");
  await node.acquire("why/b", "b");
  await node.enqueue("why/a", "c");
  await node.enqueue("why/a", "b");
  const page = await open(t, node.ui("client", { client_id: "b" }), { js: false });
  await page.locator("#waits").getByRole("link", { name: "Why?" }).click();
  await page.waitForURL(/lock\?/);
  await shows(page, "b is behind 1 waiter: c.");
  await shows(page, "Not yet");
  await shows(page, "limits@1");
  await node.post("/v1/renew-lock", { resource, token });
  await node.enqueue("why/b", "a", { holding: [{ resource, token }] });
  await page.reload();
  assert.match(await page.innerText("#holders"), /Renewed\s+<?\d+ s ago/);
  assert.match(await page.innerText("#queue"), /Possible deadlock.*a waits for why\/b/);
});

test("the history answers for an instant, to the millisecond", async (t) => {
  const resource = "past";
  await node.acquire("earlier", "worker");
  const { token } = await node.acquire(resource, "night-job", { ttl_ms: 1600 });
  await until("it expires", async () => (await holders(resource)).length === 0);
  const [{ granted_at, ended_at }] = (await node.get("/v1/grants", { token })).items;
  const before = new Date(Date.parse(granted_at) - 1).toISOString();
  const page = await open(t, node.ui("lock", { resource }), { js: false });
  await shows(page, "Expired");
  await submit(page, "Who held it at", ` ${granted_at.slice(11, -1)} `);
  await shows(page, `night-job held past with token ${token}`);
  assert(page.url().includes(granted_at.slice(0, 10)), "the link keeps the day");

  /** @type {[Record<string, string>, RegExp][]} */
  const questions = [
    [{ resource, at: before }, /Nobody held past.*Granted (in the following|later in).*night-job/s],
    [{ resource: "psat", at: before }, /check the name/],
    [{ resource, at: "5 h ago" }, /before the first record/],
    [{ how: "expired" }, /night-job/],
    [{ resource, how: "released" }, /No grant on record/],
    [{ at: before, until: ended_at }, /night-job/],
    [{ token, at: before }, /was not valid.*not been granted yet/s],
    [{ token, at: granted_at }, /Token \d+ was valid/],
    [{ token, at: ended_at }, /was not valid.*already ended/s],
    [{ token, at: granted_at, resource: "other" }, /belongs to another lock/],
    [{ token: "999999" }, /skipped token 999999/],
    [{ token: "9000000000000000" }, /never issued token 9000000000000000/],
    [{ token, at: "2999-01-01 03:12" }, /is in the future/],
    [{ token, at: "teatime" }, /teatime is not a valid time/],
  ];
  for (const [query, answer] of questions) {
    await page.goto(node.ui("history", query));
    assert.match(await page.innerText("main"), answer);
  }
});

test("the minute after an instant is found behind many later grants, in the reader's zone", async (t) => {
  const resource = "crowded";
  const first = await node.acquire(resource, "sought");
  await node.release(first);
  const [{ granted_at }] = (await node.get("/v1/grants", { token: first.token })).items;
  for (let nth = 0; nth < 250; nth++) await node.release(await node.acquire(resource, "later"));
  const page = await open(t, node.ui("lock", { resource }), { js: false });
  await enter(page.locator("#as-of a"));
  await submit(page, "Zone", "asia/kolkata");
  const local = new Date(Date.parse(granted_at) + 5.5 * 3_600_000 - 1).toISOString();
  await submit(page, "Who held it at (Kolkata)", local.slice(11, -1));
  await shows(page, `${local.slice(11, -1)} +05:30`);
  await shows(page, "sought");
  await page.getByRole("link", { name: "List them all" }).click();
  await shows(page, "50 grants on this page");
});

test("a period is read as people mean it, or its fault is named", async (t) => {
  const { token } = await node.acquire("period/1", "worker");
  const page = await open(t, "about:blank", { js: false });
  /** @type {[Record<string, string>, string][]} */
  const cases = [
    [{ at: "2020-05-04 23:50", until: "00:10" }, "before the first record"],
    [{ token: String(token), at: "now", until: "now" }, "A token is checked at one time"],
  ];
  for (const [query, words] of cases) {
    await page.goto(node.ui("history", query));
    await shows(page, words);
  }
  await page.goto(node.ui("history", cases[0][0]));
  assert.equal(await page.getByLabel("Until").inputValue(), "2020-05-05 00:10:59.999 UTC");
});

test("one field, with a key for it, finds a lock, a client and a token", async (t) => {
  await node.acquire("find/Held-needle", "finder-one");
  const ended = await node.acquire("find/free-needle", "finder-two");
  await node.release(ended);
  const page = await open(t, node.ui("audit"));
  for (const [text, ...found] of [
    ["NEEDLE", "find/Held-needle", "find/free-needle"],
    ["der-", "finder-one", "finder-two"],
    [String(ended.token), "find/free-needle"],
  ]) {
    await page.keyboard.press("/");
    await page.keyboard.insertText(text);
    await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
    for (const name of found) await page.getByRole("link", { name }).first().waitFor();
  }
});

test("a lock names its bindings, and what its holder waits for", async (t) => {
  const rule = ["--policy=ttl-limits", "--pattern=knot/**", "--except=knot/y"];
  await node.command("policy", "bind", "knots", ...rule);
  await Promise.all([node.acquire("knot/x", "knot-a"), node.acquire("knot/y", "knot-b")]);
  await Promise.all([node.enqueue("knot/y", "knot-a"), node.enqueue("knot/x", "knot-b")]);
  const page = await open(t, node.ui("lock", { resource: "knot/x" }), { js: false });
  await shows(page, /knot-a itself waits for knot\/y, which knot-b holds.*deadlock/s);
  assert.match(await page.innerText("#bindings"), /knots/);
  await enter(page.locator("#holders").getByRole("link", { name: "knot/y" }));
  await shows(page, "no policy applies to this lock");
});

test("the history says when it no longer knows", async (t) => {
  const forgetful = await startCluster(1, { flags: ["--history-ms=1000"] });
  t.after(forgetful.stop);
  const [small] = forgetful.nodes;
  const first = await small.acquire("old", "a");
  await small.release(first);
  const token = String(first.token);
  await until("the first grant is trimmed", async () => {
    await small.release(await small.acquire("old", "a"));
    return (await small.call("GET", `/v1/grants?token=${token}`)).status === 404;
  });
  const page = await open(t, small.ui("history", { token, at: "1 h ago" }), { js: false });
  await shows(page, "Unknown: the history does not cover this token");
  await page.goto(small.ui("history", { resource: "old", at: "1 h ago" }));
  await shows(page, "The grant history no longer covers the requested time");
});

test("search and order survive paging and reach the export", async (t) => {
  for (const name of ["b", "c", "a"]) await node.acquire(`x/paged/${name}`, "pager");
  const page = await open(t, node.ui("locks", { sort: "newest", limit: "2" }), { js: false });
  await submit(page, "Search", "PAGED");
  assert.deepEqual(await listed(page), ["x/paged/a", "x/paged/c"]);
  await follow(page, "Next");
  assert.deepEqual(await listed(page), ["x/paged/b"]);
  const href = await page.getByRole("link", { name: "Export CSV" }).getAttribute("href");
  const file = await (await fetch(node.ui(String(href)))).text();
  assert.deepEqual(file.match(/^"[^"]*"/gm), ['"x/paged/a"', '"x/paged/c"', '"x/paged/b"']);
});

test("a list is downloaded as a workbook", async (t) => {
  const page = await open(t, node.ui("history", { prefix: "x/" }));
  const button = page.getByRole("link", { name: "Export spreadsheet" });
  const [file] = await Promise.all([page.waitForEvent("download"), button.click()]);
  assert.deepEqual([file.suggestedFilename(), new URL(file.url()).search], ["history.xlsx", "?prefix=x%2F"]);
});

test("a column head sorts the list, and keeps the search", async (t) => {
  for (const name of ["b", "a", "c"]) await node.acquire(`x/sorted/${name}`, "sorter");
  const page = await open(t, node.ui("locks", { search: "sorted", sort: "newest" }), { js: false });
  await enter(page.locator("thead").getByRole("link", { name: "Lock" }));
  assert.deepEqual(await listed(page), ["x/sorted/a", "x/sorted/b", "x/sorted/c"]);
  assert.equal(await page.textContent("th[aria-sort=ascending]"), "Lock");
});

test("the search opens a whole name or token, and lists the matches of a part", async (t) => {
  const { token } = await node.acquire("exact/lock", "exact-client");
  const page = await open(t, node.ui(), { js: false });
  const opened = [
    ["exact/lock", "lock"],
    ["exact-client", "client"],
    [String(token), "history"],
    ["exact", "search"],
  ];
  for (const [text, target] of opened) {
    await page.fill("#search", text);
    await enter(page.locator("#search"));
    assert.equal(new URL(page.url()).pathname, `/ui/${target}`, text);
  }
});

test("odd names are found, shown, exported and released", async (t) => {
  const page = await open(t, node.ui("locks"));
  for (const resource of ODD_NAMES) {
    /** @param {string} file */
    const assertExported = async (file) => {
      const cell = `"${resource.replace(/^=/, "'=").replaceAll('"', '""')}"`;
      assert((await (await fetch(node.ui(file))).text()).includes(cell), `${cell} in ${file}`);
    };
    const client = resource.slice(0, 256);
    await node.acquire(resource, client);
    await assertExported("locks.csv");
    await page.goto(node.ui("locks", { search: resource }));
    assert.deepEqual(await listed(page), [resource]);
    for (const [target, heading] of Object.entries({ client, lock: resource })) {
      await page.press(`tbody a[href^="${target}?"]`, "Enter");
      await page.waitForURL(new RegExp(`/${target}\\?`));
      assert.equal(await page.textContent("h1"), heading);
    }
    await page.getByRole("link", { name: "Force release" }).click();
    await page.getByRole("radio", { name: /^Now/ }).check();
    await submit(page, "Reason", "Odd");
    assert.deepEqual(await holders(resource), []);
    await assertExported("history.csv");
    await assertExported("audit.csv");
  }
});

test("a semaphore's timeline is not free under a held permit, and has a lane for each permit", async (t) => {
  const resource = "pool/exports";
  const permit = { mode: "shared", permits: 3 };
  const page = await open(t, node.ui("lock", { resource }));
  await node.acquire(resource, "keeper", permit);
  // Time passes between the visitors, which a wrong order of the grants would draw as free.
  await node.release(await node.acquire(resource, "visitor", permit));
  await updates(page);
  await node.release(await node.acquire(resource, "visitor", permit));
  await node.acquire(resource, "keeper", permit);
  await shows(page, "2 of 3 permits taken");
  await until("all grants are drawn", async () => (await page.locator(".timeline rect").count()) >= 4);
  const lanes = await page.$$eval(".timeline > span", (names) =>
    names.map((name) => [name.textContent, name.nextElementSibling?.querySelectorAll("rect").length]),
  );
  assert.deepEqual(lanes, [
    ["keeper", 1],
    ["keeper", 1],
    ["visitor", 2],
    ["Free", 0],
  ]);
});

test("the history filters by prefix, shows whole names, and strikes out no row under the pointer", async (t) => {
  const pod = "checkout-7d9f8b6c5d-x2k4q";
  /** @param {string} resource */
  const cycle = async (resource) => node.release(await node.acquire(resource, pod));
  for (const resource of ["shop/1", "workshop/1", "shop/2"]) await cycle(resource);
  const page = await open(t, node.ui("history", { limit: "2" }));
  await submit(page, "Prefix", "shop/");
  const names = page.locator("#grants tbody a.name");
  assert.deepEqual(await names.allTextContents(), ["shop/2", "shop/1"]);
  await updates(page);

  await page.goto(node.ui("history", { client_id: pod, limit: "2" }));
  const holder = page.locator("#grants td", { hasText: pod }).first();
  assert(await holder.evaluate((cell) => cell.scrollWidth <= cell.clientWidth), "the name is cut");
  await holder.hover();
  // These push the rows under the pointer to the second page.
  for (const resource of ["shop/3", "shop/4"]) await cycle(resource);
  await shows(page, "The list has changed");
  await updates(page);
  assert.deepEqual(await names.allTextContents(), ["shop/2", "workshop/1"]);
  const struck = await page.$$eval("#grants tbody *", (all) =>
    all.filter((one) => getComputedStyle(one).textDecorationLine.includes("line-through")).map((one) => one.outerHTML),
  );
  assert.deepEqual(struck, []);
  await page.mouse.move(0, 0);
  await shows(page, "shop/4");
});

test("on a phone, the timeline shows a token whole or not at all", async (t) => {
  const resource = "phone/timeline";
  const page = await open(t, node.ui("lock", { resource }), { width: 390 });
  const labels = [];
  // The first bar fills the lane. Each later grant shrinks it, until it is too narrow for its token.
  for (const heldMs of [800, 0, 0, 0, 0, 0, 0]) {
    const grant = await node.acquire(resource, "worker");
    await sleep(heldMs);
    await node.release(grant);
    await page.reload();
    await page.evaluate(() => document.fonts.ready);
    const shown = await page.$$eval(".timeline text", (all) =>
      all
        .map((text) => /** @type {SVGTextElement} */ (text))
        .filter((text) => getComputedStyle(text).display !== "none")
        .map((text) => {
          const { x, width } = text.getBBox();
          const room = text.ownerSVGElement?.width.baseVal.value ?? 0;
          return { label: text.textContent, isClipped: x + width > room };
        }),
    );
    labels.push(...shown);
  }
  assert(labels.length > 0, "no bar has a label");
  assert.deepEqual(
    labels.filter(({ isClipped }) => isClipped),
    [],
  );
});
