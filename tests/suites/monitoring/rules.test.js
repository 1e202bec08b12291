// The rules pass promtool, and agree with their tests, the runbooks and the list of metrics.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { parse, parseAllDocuments } from "yaml";
import { ROOT, temporaryDirectory } from "../browser/harness/process.js";
import { FOLDER, promtool, runScenarios } from "./harness/promtool.js";

/** @import { Scenario } from "./harness/promtool.js" */

/** @typedef {Record<string, string>} Texts */
/** @typedef {{alert: string, record: string, expr: string, labels: Texts, annotations: Texts}} Rule */

/** Every value as a text: the series `0x20` is no number. @param {string} name */
const load = (name) =>
  parse(readFileSync(join(FOLDER, name), "utf8"), { maxAliasCount: -1, schema: "failsafe" });
/** @param {string} name */
const page = (name) => readFileSync(join(ROOT, "docs", name), "utf8");
/** The first group of each match. @param {string} text @param {RegExp} pattern */
const findAll = (text, pattern) => [...text.matchAll(pattern)].map((match) => match[1]);
/** @param {{groups: {rules: Rule[]}[]}} file */
const rulesOf = (file) => file.groups.flatMap((group) => group.rules);

const alerts = rulesOf(load("alerts.yml"));
const recordings = rulesOf(load("recording.yml"));
const queries = [...alerts, ...recordings].map((rule) => rule.expr).join("\n");
/** @type {Scenario[]} */
const scenarios = load("alerts.test.yml").tests;

test("promtool accepts the configuration and its rules", () => {
  promtool("check", "config", "--lint=all", "--lint-fatal", "prometheus.yml");
});

test("the rule tests pass", () => promtool("test", "rules", "alerts.test.yml", "kubernetes.test.yml"));

/**
 * A series as the operator labels it. The second cluster moves to the namespace staging, where it
 * has the job, instances and pods of the first.
 * @param {string} series @param {string} namespace
 */
const inKubernetes = (series, namespace) =>
  series
    .replace(/job="(.*?)"/, (job, name) =>
      name === "leasehold-eu"
        ? 'job="leasehold", namespace="staging"'
        : `${job}, namespace="${namespace}"`,
    )
    .replace(/instance="(\w)"/, (_, /** @type {string} */ name) => {
      const same = { x: "a", y: "b" }[name] ?? name;
      return `instance="${same}", pod="pod-${same}"`;
    });

test("every rule test passes in two Kubernetes namespaces, with the ranges of Prometheus 3", () => {
  /** @param {string} series */
  const twice = (series) => new Set(["prod", "test"].map((one) => inKubernetes(series, one)));
  const moved = scenarios.map(({ name, input_series, promql_expr_test }) => ({
    name,
    input_series: input_series.flatMap(({ series, values }) =>
      [...twice(series)].map((series) => ({ series, values })),
    ),
    promql_expr_test: promql_expr_test.map((check) => ({
      ...check,
      exp_samples: check.exp_samples?.flatMap(({ labels, value }) =>
        [...twice(labels)].map((labels) => ({ labels, value: Number(value) })),
      ),
    })),
  }));
  runScenarios(moved, { withRules: true });
});

test("every rule groups and matches by cluster, and every text names it", () => {
  for (const labels of findAll(queries, /\b(?:by|on) \((.*?)\)/g)) {
    assert.match(labels, /^job, namespace\b/);
    assert.equal(labels.includes("pod"), labels.includes("instance"), labels);
  }
  for (const { alert, annotations } of alerts) {
    const text = Object.values(annotations).join();
    assert.equal(text.includes("$labels.namespace"), text.includes("$labels.job"), alert);
    assert.equal(text.includes("$labels.pod"), text.includes("$labels.instance"), alert);
  }
});

test("the manual's commands wrap the rules in PrometheusRules", () => {
  const blocks = findAll(page("monitoring.md"), /```sh\n(.*?)```/gs);
  const script = blocks.find((block) => block.includes("PrometheusRule")) ?? assert.fail();
  const cwd = temporaryDirectory();
  symlinkSync(join(ROOT, "dashboards"), join(cwd, "dashboards"));
  execFileSync("sh", ["-ec", script], { cwd });
  const written = parseAllDocuments(readFileSync(join(cwd, "leasehold-rules.yml"), "utf8"));
  assert.deepEqual(
    written.map((document) => document.toJS()),
    ["recording", "alerts"].map((name) => ({
      apiVersion: "monitoring.coreos.com/v1",
      kind: "PrometheusRule",
      metadata: { name: `leasehold-${name}` },
      spec: load(`${name}.yml`),
    })),
  );
});

test("every alert fires and clears in a rule test, with the labels that its texts use", () => {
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
      if (label === "namespace" || label === "pod") continue;
      assert(sample.labels.includes(` ${label}=`), `${alert} has no label ${label}`);
    }
  }
});

test("alerts and runbooks match one to one", () => {
  const runbooks = page("runbooks.md").split("\n## ").slice(1);
  assert.equal(runbooks.length, alerts.length);
  for (const [index, { alert, labels, annotations }] of alerts.entries()) {
    const form = `^${alert}\n\n${labels.severity}\\. .+Look:.+Fix \\(`;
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
        const isListedApart = label === "code" || label === "mode";
        if (isListedApart) assert(new RegExp(`\`${value}\``).test(catalogue), value);
        else assert.match(row, new RegExp(`\`${label}\`.* ${value}\\b`));
      }
    }
  }
  const recorded = recordings.map((rule) => rule.record);
  assert.deepEqual(new Set(findAll(queries, /(\w+:\w+:\w+)/g)), new Set(recorded));
});

test("every warning of attention leads to an alert", () => {
  // Alerts derive these from the metrics behind them, so that an operator can move the threshold,
  // or so that the alert can name the domain or the job.
  const derived =
    "fsync_slow|shedding|old_waiter|holders_slow|job_failed|expiries|policy_failing|members_unreachable|.+_max.*|tokens";
  const covered = new RegExp(`^(${[derived, ...findAll(queries, /code=~?"(.*?)"/g)].join("|")})$`);
  const cells = findAll(page("metrics.md"), /^\|([^|]+)\| (?:critical[^|]*)?warning/gm);
  const codes = findAll(cells.join(), /`(\w+)`/g);
  assert(codes.includes("on_hold"));
  for (const code of codes) assert.match(code, covered);
});

test("every critical concern pages, and only once", () => {
  const cells = findAll(page("metrics.md"), /^\|([^|]+)\| (?:warning[^|]*)?critical/gm);
  const codes = findAll(cells.join(), /`(\w+)`/g);
  assert(codes.includes("commit_stalled") && codes.includes("certificate_expires"));
  const node = 'job="leasehold", instance="a"';
  const follower = 'job="leasehold", instance="b"';
  const evaluations = `leasehold_policy_evaluations_total{${node}, mode="enforce", verdict="failed"}`;
  const pages = 'count(ALERTS{alertstate="firing", severity="critical"})';
  /** What a cluster with this concern exports. @param {string} code */
  const exported = (code) => ({
    [`leasehold_attention{${node}, code="${code}", severity="critical"}`]: "1x9",
    [`leasehold_attention{${follower}, code="${code}", severity="critical"}`]: "1x9",
    [`leasehold_leading{${node}}`]: code === "no_leader" ? "0x9" : "1x9",
    [`leasehold_storage_full{${node}}`]: code === "storage_full" ? "1x9" : "0x9",
    [`leasehold_bound_used{${node}}`]: /_max|^tokens$/.test(code) ? "1x9" : "0x9",
    [`leasehold_bound_max{${node}}`]: "1x9",
    ...(code === "job_overdue" && { [`leasehold_job_trouble{${node}, state="overdue"}`]: "1x9" }),
    [evaluations]: code === "policy_quarantined" ? "0+1x9" : "0x9",
  });
  const each = codes.map((code) => ({
    name: code,
    input_series: Object.entries(exported(code)).map(([series, values]) => ({ series, values })),
    promql_expr_test: [{ expr: pages, eval_time: "8m", exp_samples: [{ labels: "{}", value: 1 }] }],
  }));
  runScenarios(each, { withRules: true });
});
