// The shipped dashboards and rules, and the queries in them.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { parse } from "yaml";
import { ROOT } from "../../browser/harness/process.js";

/** @import { Dashboard } from "../grafana.js" */

/** @param {string} path From the root of the repository. */
export const read = (path) => readFileSync(join(ROOT, path), "utf8");
/** @param {string} path From `dashboards`. */
export const readYaml = (path) => parse(read(`dashboards/${path}`));

export const dashboards = readdirSync(join(ROOT, "dashboards/grafana")).map((file) => {
  const text = read(`dashboards/grafana/${file}`);
  /** @type {Dashboard} */
  const board = JSON.parse(text);
  const panels = board.panels.filter((panel) => panel.type !== "row");
  return { name: file.replace(".json", ""), text, board, panels };
});

/** @type {{alert?: string, record?: string, expr: string}[]} */
export const rules = readYaml("prometheus/prometheus.yml")
  .rule_files.flatMap((/** @type {string} */ file) => readYaml(`prometheus/${file}`).groups)
  .flatMap((/** @type {any} */ group) => group.rules);

/** @typedef {{name: string, expr: string, labels: string[], range?: boolean}} Query */

/** The labels that a legend prints. @param {string} legend */
const labelsIn = (legend) => [...legend.matchAll(/\{\{(\w+)\}\}/g)].map((match) => match[1]);

/** Every query but those of alerts. @type {Query[]} */
export const queries = [
  ...dashboards.flatMap(({ name, board, panels }) => [
    ...panels.flatMap(({ title, targets }) =>
      targets.map(({ expr, legendFormat, range }) => ({
        name: `${name}: ${title}`,
        expr,
        labels: labelsIn(legendFormat),
        range,
      })),
    ),
    ...board.annotations.list.map(({ name, expr, titleFormat }) => ({
      name: `annotation: ${name}`,
      expr,
      labels: labelsIn(titleFormat),
      range: true,
    })),
    ...board.templating.list
      .filter(({ type }) => type === "query")
      .map(({ name, query }) => {
        const [, expr, label] = query.match(/^label_values\((.+), (\w+)\)$/) ?? [];
        // Only Kubernetes gives a namespace.
        return { name: `variable: ${name}`, expr, labels: label === "namespace" ? [] : [label] };
      }),
  ]),
  ...rules.flatMap(({ record }) => (record ? { name: record, expr: record, labels: ["job"] } : [])),
];

/** What Grafana fills in for "All" and the shipped interval, outside Kubernetes. */
const VARIABLES = {
  job: "leasehold",
  namespace: "",
  instance: ".+",
  policy: ".+",
  proxy: ".+",
  __rate_interval: "1m",
  __range: "1h",
};

/** A query as Grafana sends it. @param {string} expr @param {Record<string, string>} chosen */
export function fillIn(expr, chosen = {}) {
  /** @type {Record<string, string>} */
  const values = { ...VARIABLES, ...chosen };
  return expr.replace(/\$([a-z_]+)/g, (all, name) => values[name] ?? assert.fail(`no ${all}`));
}

/** The metrics in a text, each with its matchers. @param {string} text @returns {string[]} */
export const selectorsIn = (text) =>
  text.match(/\b(\w+:\w+:\w+|(leasehold|process)_\w+|up|ALERTS)\b(\{[^}]*\})?/g) ?? [];
