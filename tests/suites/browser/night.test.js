// A bad night on three nodes, and the morning after a restart of each. From the overview, a few
// clicks lead to each cause, and the counts are those of the clients' own log.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FULL, click, open, shows, startCluster, until } from "./harness/index.js";
import { NO_SHEDDING } from "./harness/traffic.js";

/** @typedef {import("./harness/cluster.js").Node} Node */
/** @typedef {import("playwright-core").Page} Page */
/** @typedef {{from: number, to: number}} Span */

const CLICKS_MAX = 3;
/** Far more than the journal lists for one minute. */
const FLOOD = FULL ? 10_000 : 2000;
const FLOODERS = 10;
const WAIT_MS = FULL ? 95_000 : 3000;
/** The longest wait of one request. */
const WAIT_PART_MS = 30_000;
const LEDGER = "invoices/ledger";
/** It shares its domain and its binding with the flood, so only its names set it apart. */
const NIGHTLY = { resource: "billing/export", client_id: "nightly-export" };
/** A busy machine may stall the leader until another is elected. */
const BY_ELECTION = ["no_leader", "not_ready", "outcome_unknown"];
/** It may also take a policy past its time limits. */
const BY_STALL = [...BY_ELECTION, "policy_unavailable", "shed"];

const cluster = await startCluster(3, { flags: NO_SHEDDING });
after(cluster.stop);

/**
 * The clients' own log. An outcome is `granted`, or the code of a refusal.
 * @type {(Span & {outcome: string})[]}
 */
const log = [];

/** @param {Node} node @param {object} request */
async function ask(node, request) {
  const from = Date.now();
  const { body } = await node.call("POST", "/v1/acquire-lock", { ttl_ms: 3_600_000, ...request });
  log.push({ from, to: Date.now(), outcome: body.code ?? "granted" });
  return body;
}

/** Asks again after a stall. The log has each attempt. @param {Node} node @param {object} request */
function askForVerdict(node, request) {
  return until("the policy gives a verdict", async () => {
    const { code } = await ask(node, request);
    return !BY_STALL.includes(code);
  });
}

/** @param {Node} node @param {Record<string, string>} query */
const journal = (node, query = {}) => node.get("/v1/journal", { window_ms: "3600000", ...query });

/** @param {string} from @param {string} to @returns {Span} */
const span = (from, to) => ({ from: Date.parse(from), to: Date.parse(to) });

/** @param {Span} one @param {Span} other */
const overlaps = (one, other) => one.from <= other.to && other.from <= one.to;

/** Waits until all nodes follow one leader, and returns it. */
function settled() {
  return until("all nodes have one leader", async () => {
    const views = cluster.nodes.map((node) => node.get("/v1/cluster").catch(() => null));
    const leaders = new Set((await Promise.all(views)).map((view) => view?.leader));
    return cluster.nodes.find((node) => leaders.size === 1 && leaders.has(node.id));
  });
}

/** Each request has new names. The nightly job asks once, in the midst of them. */
async function flood() {
  const leader = await settled();
  const rule = ["--pattern=billing/**", "--policy=required-metadata", "--set=keys=ticket"];
  await leader.command("policy", "bind", "tickets", "--mode=enforce", ...rule);
  let sent = 0;
  const flooder = async () => {
    while (sent < FLOOD) {
      const nth = sent++;
      const node = cluster.nodes[nth % 3];
      await askForVerdict(node, { resource: `billing/page/${nth}`, client_id: `scraper-${nth}` });
      if (nth === FLOOD / 2) await askForVerdict(node, NIGHTLY);
    }
  };
  await Promise.all(Array.from({ length: FLOODERS }, flooder));
}

/** Returns the token of the job that waited, and its wait by its own clock. */
async function waitBehindBackfill() {
  const [node] = await cluster.followers();
  const held = await ask(node, { resource: LEDGER, client_id: "backfill-7" });
  const job = { resource: LEDGER, client_id: "invoice-run" };
  await ask(node, job);
  const wait = { ...job, wait_ms: WAIT_PART_MS, keep_place: true, request_id: "run-1" };
  const began = Date.now();
  const granted = (async () => {
    for (;;) {
      const answer = await ask(node, wait);
      if (answer.code !== "wait_timeout") return answer;
    }
  })();
  await until("the job waits", async () => {
    const { queue_length } = await node.get("/v1/lock", { resource: LEDGER });
    return queue_length > 0;
  });
  // The length of the wait is what the pages must tell.
  await sleep(WAIT_MS);
  await node.release(held);
  const grant = await granted;
  const waitedMs = Date.now() - began;
  await node.release(grant);
  return { token: grant.token, waitedMs };
}

/** Returns the node that crashed. */
async function crashLeader() {
  const [doomed] = await cluster.followers();
  // A change of leader seals each node's record, as every fifth second does.
  await doomed.command("cluster", "transfer", String(doomed.id));
  assert.equal(await settled(), doomed);
  for (const node of await cluster.followers()) {
    await until("the handover is on record", async () => {
      const { entries } = await journal(node, { kind: "leader" });
      return entries[0]?.node === doomed.id;
    });
  }
  await ask(doomed, { resource: "stock/count", client_id: "lost-job" });
  await doomed.kill();
  await cluster.leader();
  await doomed.restart();
  await settled();
  return doomed;
}

/** Returns the time without a quorum. */
async function loseQuorum() {
  const leader = await settled();
  const followers = await cluster.followers();
  for (const node of followers) await node.shutDown();
  const from = Date.now();
  await until("the outage is listed", async () => {
    const { entries } = await journal(leader, { kind: "outage" });
    return entries.length > 0 && Date.parse(entries[0].until) > from + 2000;
  });
  const to = Date.now();
  await Promise.all(followers.map((node) => node.restart()));
  await settled();
  return { from, to };
}

/** Each node has something to count after the troubles too. */
async function resumeWork() {
  for (const node of cluster.nodes) {
    await node.ready();
    const resource = `reports/${node.id}`;
    await ask(node, { resource, client_id: "reporter" });
    await ask(node, { resource, client_id: "latecomer" });
  }
}

async function restartAll() {
  for (const node of cluster.nodes) {
    await node.shutDown();
    await node.restart();
    await settled();
  }
}

await flood();
const { token, waitedMs } = await waitBehindBackfill();
const crashed = await crashLeader();
const outage = await loseQuorum();
await resumeWork();
await restartAll();

/**
 * Opens the overview of the node that crashed, and follows the links with these names.
 * @param {import("node:test").TestContext} t @param {(string | RegExp)[]} names
 */
async function fromOverview(t, ...names) {
  assert(names.length <= CLICKS_MAX);
  const page = await open(t, crashed.ui());
  for (const name of names) await click(page.locator("main").getByRole("link", { name }).first());
  return page;
}

/** The text of each row, with plain spaces. @param {Page} page @param {string} section */
async function rows(page, section) {
  const texts = await page.locator(`${section} tbody tr`).allInnerTexts();
  return texts.map((text) => text.replace(/\s+/g, " "));
}

/** @param {string} text */
const numberIn = (text) => Number(text.replace(/\D/g, ""));

/** Reads `3.1 s` and `1 min 35 s`. @param {string} text */
function millisecondsIn(text) {
  const minutes = Number(/(\d+)\smin/.exec(text)?.[1] ?? 0);
  const seconds = Number(/([\d.]+)\ss/.exec(text)?.[1] ?? 0);
  return (60 * minutes + seconds) * 1000;
}

test("the lost quorum is an outage, with the stops that caused it", async (t) => {
  const { entries } = await journal(crashed, { kind: "outage" });
  const index = entries.findIndex((/** @type {any} */ it) => overlaps(span(it.at, it.until), outage));
  assert(index >= 0, JSON.stringify({ outage, entries }));
  const page = await fromOverview(t, /^Outages/);
  const row = page.locator("#events tbody tr").nth(index);
  assert.match(await row.innerText(), /No leader for .+Every client/s);
  await click(row.getByRole("link", { name: "Zoom in" }));
  await shows(page, /Node \d shut down/);
});

test("the overview begins its events with an outage, and shades it in every chart", async (t) => {
  const page = await fromOverview(t);
  const [worst] = await rows(page, "#events");
  assert.match(worst, /Outage No leader for/);
  assert.match(await page.innerText("#tile-outage strong"), /\d/);
  assert.equal(await page.locator(".chart:has(.chart-outage)").count(), 4);
});

test("the crash is named, with the time that it lost", async (t) => {
  const page = await fromOverview(t, "Journal");
  await page.locator("#events details", { hasText: `Node ${crashed.id} crashed` }).locator("summary").click();
  await shows(page, `Node ${crashed.id} crashed`);
  // Orderly stops lose nothing.
  const { gaps } = await journal(crashed);
  const nodes = gaps.map((/** @type {{node?: number}} */ gap) => gap.node);
  assert.deepEqual(nodes, [crashed.id], JSON.stringify(gaps));
});

test("the Journal folds the outage with its stops, and its strip zooms in on them", async (t) => {
  const page = await fromOverview(t, "Journal");
  const incidents = await page.locator("#events summary").allInnerTexts();
  const outages = incidents.filter((text) => text.includes("Every client"));
  assert.match(outages.join("\n"), /Node \d shut down/, incidents.join("\n"));
  await click(page.locator("#strip a.bad").last());
  assert(new URL(page.url()).searchParams.has("to"), page.url());
  await shows(page, /No leader for|went down/);
});

test("the flood is one row with its count, and a few examples name its binding", async (t) => {
  const page = await fromOverview(t);
  assert.match((await rows(page, "#events")).join("\n"), /Denied by policy.*, [\d,]+ times.*scraper-\*/);
  await click(page.getByRole("link", { name: /^Denials/ }));
  const listed = await rows(page, "#events");
  assert(listed.length < 20, `${listed.length} rows`);
  assert.match(listed.join("\n"), /tickets.* billing\/page\/\d+ scraper-\d+/);
});

test("the flood has not pushed out the one denial of the nightly job", async (t) => {
  const page = await fromOverview(t, /^Denials/, NIGHTLY.client_id);
  const attempts = await rows(page, "#attempts");
  assert.equal(attempts.length, 1);
  assert.match(attempts[0], /billing\/export .*Denied by tickets .*ticket/);
});

test("the search finds a client and a lock that were only refused", async (t) => {
  const page = await fromOverview(t);
  for (const part of ["NIGHTLY", "ing/exp"]) {
    await page.fill("#search", part);
    await Promise.all([page.waitForEvent("load"), page.press("#search", "Enter")]);
    const found = await rows(page, "#refused");
    assert.equal(found.length, 1, part);
    assert.match(found[0], /Denied .*billing\/export nightly-export/);
  }
});

test("the token of the slow job says how long it waited, and behind whom", async (t) => {
  const page = await fromOverview(t, /^Long waits/, "Token");
  await shows(page, `Token ${token} `);
  const facts = await page.innerText("#grants .facts");
  const waited = /Waited (.+) behind backfill-7/.exec(facts)?.[1] ?? assert.fail(facts);
  // The page rounds to seconds at worst.
  assert(millisecondsIn(waited) >= WAIT_MS - 1000, waited);
  assert(millisecondsIn(waited) <= waitedMs + 1000, `${waited} of ${waitedMs} ms`);
});

test("the page of the slow job lists each attempt", async (t) => {
  const page = await fromOverview(t, /^Long waits/, "invoice-run");
  const attempts = await rows(page, "#attempts");
  assert.equal(attempts.length, 2, attempts.join("\n"));
  assert.match(attempts[0], RegExp(`${LEDGER} .+ s behind backfill-7 .*Released ${token}$`));
  assert.match(attempts[1], RegExp(`${LEDGER} .*backfill-7 .*Refused`));
});

test("on every node, the counts outside of the lost time are those of the clients", async (t) => {
  const page = await open(t, "about:blank", { js: false });
  /** @param {string[]} outcomes */
  const logged = (...outcomes) => log.filter((it) => outcomes.includes(it.outcome));
  for (const outcome of new Set(log.map((it) => it.outcome))) {
    t.diagnostic(`${outcome}: ${logged(outcome).length}`);
  }
  assert.equal(logged("policy_denied").length, FLOOD + 1);
  const denials = logged("policy_denied", "policy_unavailable").length;
  const otherRefusals = logged("held", ...BY_ELECTION).length;
  const grantsMax = logged("granted", "outcome_unknown").length;
  for (const node of cluster.nodes) {
    /** @type {{gaps: {from: string, to: string}[]}} */
    const { gaps } = await journal(node);
    /** @param {Span} request */
    const isLost = (request) => gaps.some(({ from, to }) => overlaps(span(from, to), request));
    // Otherwise a gap as long as the night would excuse any count.
    const lost = log.filter(isLost);
    assert(lost.length <= 1, JSON.stringify({ gaps, lost }));

    for (const name of ["", "journal"]) {
      await page.goto(node.ui(name));
      const count = page.locator(".counts a", { hasText: "Denials" });
      assert.equal(numberIn(await count.innerText()), denials, page.url());
    }
    const refusals = page.locator(".counts a", { hasText: "Other refusals" });
    assert.equal(numberIn(await refusals.innerText()), otherRefusals, page.url());
    const waits = page.locator(".counts a", { hasText: "Long waits" });
    assert.equal(numberIn(await waits.innerText()), 1, page.url());
    // The parts of a long wait end with a timeout, but the wait does not.
    assert.equal(await page.locator(".counts a", { hasText: "Timeouts" }).count(), 0);

    await page.goto(node.ui("", { window_ms: "3600000" }));
    const tile = await page.locator(".tile strong a[aria-label^=Denied]").innerText();
    assert.equal(numberIn(tile), denials, page.url());

    await page.goto(node.ui("performance", { window_ms: "3600000" }));
    const granted = numberIn(/[\d,]+ grants/.exec(await page.innerText("main"))?.[0] ?? "");
    const sure = logged("granted").filter((it) => !isLost(it)).length;
    // A record may be sealed just before the crash, and then its grant is on record after all.
    assert(granted >= sure && granted <= grantsMax, `${granted} for ${sure} at ${page.url()}`);
  }
});
