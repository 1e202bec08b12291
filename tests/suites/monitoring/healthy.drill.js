// A healthy cluster under load: every query has data, every metric a reader, and no alert fires.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { after, test } from "node:test";
import { findProgram, until } from "../browser/harness/process.js";
import { ABSENT_WHEN_HEALTHY, EMPTY_WHEN_HEALTHY, UNUSED } from "./exceptions.js";
import { queries, read, rules, selectorsIn } from "./harness/shipped.js";
import { startStage } from "./harness/stage.js";

const { cluster, prometheus, started, stopLoad, stop } = await startStage();
after(stop);
// Several times `for`, so that a wrong alert has time to fire.
await until("the load has run", () => prometheus.finds("leasehold_oldest_waiter_age_seconds > 12"));

const selectors = new Set([...queries, ...rules].flatMap(({ expr }) => selectorsIn(expr)));
const scrapes = await Promise.all(
  cluster.nodes
    .flatMap(({ url }) => [`${url}/metrics`, `${url}/v1/metrics/resources`])
    .map(async (url) => (await fetch(url)).text()),
);

test("every query has data, but for those listed", async (t) => {
  const empty = new Set();
  for (const query of queries) {
    // Not from the start: a policy is briefly not ready after its upload.
    if (!(await prometheus.hasData(query, query.range ? Date.now() - 3000 : undefined)))
      empty.add(query.name);
  }
  assert.deepEqual([...empty].sort(), EMPTY_WHEN_HEALTHY);
  t.diagnostic(`${queries.length} queries`);
});

test("nothing needs attention", async () => {
  const { expr } =
    queries.find(({ name }) => name === "overview: Needs attention") ?? assert.fail();
  assert.deepEqual(await prometheus.query(expr), [
    { labels: { code: "Nothing reported" }, values: [1] },
  ]);
});

test("every selector finds series, for each value that it lists", async () => {
  const missing = [];
  // ALERTS and the negated job are meant to find nothing.
  for (const selector of [...selectors].filter((one) => !/^ALERTS|\{job!~/.test(one))) {
    const [list = ""] = selector.match(/\w+(\|\w+)+/) ?? [];
    for (const value of list.split("|")) {
      const single = selector.replace(list, value);
      if (!(await prometheus.finds(`last_over_time(${single}[1m])`))) missing.push(single);
    }
  }
  const names = new Set(missing.map((selector) => selector.replace(/\{.*/, "")));
  assert.deepEqual([...names].sort(), ABSENT_WHEN_HEALTHY, missing.join("\n"));
});

test("promtool accepts every scrape", () => {
  for (const input of scrapes) {
    const { status, stderr } = spawnSync(findProgram("promtool"), ["check", "metrics"], { input });
    assert.equal(status, 0, String(stderr));
  }
});

test("every metric that is named is exported, and every exported one is read or listed", () => {
  const exported = new Set(scrapes.join("").match(/(?<=^# TYPE )\w+/gm));
  const text = [...selectors, read("docs/runbooks.md")].join(" ");
  // A name beside a colon is a recorded series or a log target.
  const names = text.match(/(?<!:)\b(leasehold|process)_\w+\b(?!:)/g) ?? [];
  // The test of selectors finds those of the fence proxy.
  const ofNodes = names.filter((name) => !name.startsWith("leasehold_fence_proxy_"));
  const named = new Set(ofNodes.map((name) => name.replace(/_(bucket|sum|count)$/, "")));
  assert.deepEqual(
    [...named].filter((name) => !exported.has(name)).sort(),
    ABSENT_WHEN_HEALTHY,
  );
  assert.deepEqual([...exported].filter((name) => !named.has(name)).sort(), Object.keys(UNUSED));
});

test("panels count the cluster once, not once for each node", async () => {
  await stopLoad();
  for (const [name, value] of Object.entries({
    "locks: Locks": 1,
    "locks: Waiters": 1,
    "overview: Leaders": 1,
    "overview: Nodes down": 0,
    "overview: Served": 1,
    "raft: Members": 3,
  })) {
    const { expr } = queries.find((query) => query.name === name) ?? assert.fail(name);
    await until(`${name} shows ${value}`, () => prometheus.finds(`(${expr}) == ${value}`));
  }
});

test("every rule runs, and no alert has fired", async () => {
  /** @type {{groups: {rules: {health: string}[]}[]}} */
  const { groups } = await prometheus.get("rules");
  const loaded = groups.flatMap((group) => group.rules);
  assert.equal(loaded.length, rules.length);
  assert.deepEqual(
    loaded.filter(({ health }) => health !== "ok"),
    [],
  );
  assert.deepEqual(await prometheus.firing(started), []);
});
