// The rules pass promtool, and agree with their tests, the runbooks and the list of metrics.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { parse } from "yaml";
import { ROOT, findProgram } from "../browser/harness/process.js";

/** @typedef {Record<string, string>} Texts */
/** @typedef {{alert: string, record: string, expr: string, labels: Texts, annotations: Texts}} Rule */
/** @typedef {{expr: string, eval_time: string, exp_samples?: {labels: string}[]}} Check */

const FOLDER = join(ROOT, "dashboards/prometheus");
/** @param {string} name */
const load = (name) => parse(readFileSync(join(FOLDER, name), "utf8"), { maxAliasCount: -1 });
/** @param {string} name */
const page = (name) => readFileSync(join(ROOT, "docs", name), "utf8");
/** The first group of each match. @param {string} text @param {RegExp} pattern */
const findAll = (text, pattern) => [...text.matchAll(pattern)].map((match) => match[1]);
/** @param {{groups: {rules: Rule[]}[]}} file */
const rulesOf = (file) => file.groups.flatMap((group) => group.rules);

const alerts = rulesOf(load("alerts.yml"));
const recordings = rulesOf(load("recording.yml"));
const queries = [...alerts, ...recordings].map((rule) => rule.expr).join("\n");

/** @param {string[]} args */
function promtool(...args) {
  const run = spawnSync(findProgram("promtool"), args, { cwd: FOLDER, encoding: "utf8" });
  assert.equal(run.status, 0, run.stdout + run.stderr);
}

test("promtool accepts the configuration and its rules", () => {
  promtool("check", "config", "--lint=all", "--lint-fatal", "prometheus.yml");
});

test("the rule tests pass", () => promtool("test", "rules", "alerts.test.yml"));

test("every alert fires and clears in a rule test, with the labels that its texts use", () => {
  /** @type {{promql_expr_test: Check[]}[]} */
  const scenarios = load("alerts.test.yml").tests;
  const cleared = scenarios.flatMap(({ promql_expr_test: checks }) => {
    const last = checks[checks.length - 1];
    const earlier = checks.filter(
      (check) => check.expr === last.expr && parseInt(check.eval_time) < parseInt(last.eval_time),
    );
    return last.exp_samples ? [] : earlier.flatMap((check) => check.exp_samples ?? []);
  });
  for (const { alert, annotations } of alerts) {
    const sample = cleared.find(({ labels }) => labels.includes(`"${alert}"`));
    assert(sample, `no test fires and clears ${alert}`);
    assert(annotations.summary && annotations.description, `${alert} lacks a text`);
    for (const label of findAll(Object.values(annotations).join(), /\$labels\.(\w+)/g)) {
      assert(sample.labels.includes(` ${label}=`), `${alert} has no label ${label}`);
    }
  }
});

test("alerts and runbooks match one to one", () => {
  const runbooks = page("runbooks.md").split("\n## ").slice(1);
  assert.equal(runbooks.length, alerts.length);
  for (const [index, { alert, labels, annotations }] of alerts.entries()) {
    const form = `^${alert}\n\n${labels.severity}\\. .+Look:.+Fix:`;
    assert.match(runbooks[index], new RegExp(form, "is"));
    assert.equal(annotations.runbook_url, `docs/runbooks.md#${alert.toLowerCase()}`);
  }
});

test("rules and runbooks name only metrics and label values that exist", () => {
  const catalogue = page("metrics.md");
  const text = [queries, page("runbooks.md"), page("monitoring.md")].join("\n");
  const selectors = /(?<![:\w])((?:leasehold|process)_\w+?)(?:_bucket|_count)?\b(\{[^}]*\})?/g;
  for (const [, name, matchers = ""] of text.matchAll(selectors)) {
    const row = catalogue.split("\n").find((line) => line.startsWith(`| \`${name}\` |`));
    assert(row, `${name} is not in docs/metrics.md`);
    for (const [, label, values] of matchers.matchAll(/(\w+)[=!~]+"(.*?)"/g)) {
      if (label === "job" || label === "le") continue;
      for (const value of values.split("|")) {
        if (label === "code") assert(new RegExp(`\`${value}\``).test(catalogue), value);
        else assert.match(row, new RegExp(`\`${label}\`.* ${value}\\b`));
      }
    }
  }
  const recorded = recordings.map((rule) => rule.record);
  assert.deepEqual(new Set(findAll(queries, /(\w+:\w+:\w+)/g)), new Set(recorded));
});

test("every code of attention leads to an alert", () => {
  // Alerts derive these from the metrics behind them, so that an operator can move the threshold.
  const derived = "storage_full|fsync_slow|shedding|old_waiter|members_unreachable|.+_max.*|tokens";
  const covered = new RegExp(`^(${[derived, ...findAll(queries, /code=~?"(.*?)"/g)].join("|")})$`);
  const cells = findAll(page("metrics.md"), /^\|([^|]+)\| (?:critical|warning)/gm);
  const codes = findAll(cells.join(), /`(\w+)`/g);
  assert(codes.includes("no_leader"));
  for (const code of codes) assert.match(code, covered);
});
