// Builds the JSON of a Grafana dashboard from a short definition, and adds what all dashboards
// share: the layout, the variables that choose a cluster, the markers for elections and restarts,
// and the links to each other.
//
// Panels write their queries without naming a cluster. This file adds the label matchers of the
// chosen cluster to every query.

import { datasource } from "./panels.mjs";
import { scoped } from "./queries.mjs";

/** @import { Annotation, Dashboard, Panel, Variable } from "../../tests/suites/monitoring/grafana.js" */

// The matchers that select one cluster. A sum over several clusters would mean nothing. Outside
// Kubernetes the variable `namespace` is empty, which matches the series without that label.
const CLUSTER = 'job="$job", namespace="$namespace"';

const ELECTED = "increase(leasehold_leader_changes_total[$__rate_interval]) > 0";
const BEFORE = "process_start_time_seconds[1h] offset $__rate_interval";
// A node has restarted if its start time is later than every start time that was known in the hour
// before the current interval. The last clause waits until that hour has more than two samples, by
// when Prometheus has seen every node. PromQL's `changes` would be simpler, but it would miss a
// node that was down at the edge of the interval, and a pod that comes back with a new address.
const RESTARTED =
  "max_over_time(process_start_time_seconds[$__rate_interval]) > on () group_left () " +
  `max(max_over_time(${BEFORE})) and on () count_over_time(${BEFORE}) > 2`;

/**
 * A dashboard variable that offers the values which the label `name` has in `series`.
 * @param {string} name
 * @param {string} series
 * @returns {Variable}
 */
const variable = (name, series) => ({
  type: "query",
  name,
  label: name[0].toUpperCase() + name.slice(1),
  datasource,
  query: `label_values(${series}, ${name})`,
  refresh: 2, // When the time range changes.
  sort: 1, // Alphabetically.
});

/**
 * A dashboard variable that selects any values of a metric's label within the cluster, by default
 * all of them.
 * @param {string} label
 * @param {string} metric
 * @returns {Variable}
 */
export const filter = (label, metric) => ({
  ...variable(label, scoped(metric, CLUSTER)),
  multi: true,
  includeAll: true,
  allValue: ".+",
  current: { text: "All", value: "$__all" },
});

/**
 * A marker on every graph at the times at which `query` has a result.
 * @param {string} name
 * @param {string} iconColor
 * @param {string} query
 * @returns {Annotation}
 */
const annotation = (name, iconColor, query) => ({
  name,
  datasource,
  enable: true,
  iconColor,
  expr: scoped(query, CLUSTER),
  step: "30s", // The least. It grows with the time range, and $__rate_interval with it.
  titleFormat: `${name}: {{instance}}`,
});

/**
 * Places the panels on Grafana's grid, which is 24 columns wide, and adds `matchers` to their
 * queries. A string becomes a heading. The panels of an array share one line equally, and a line
 * with only single numbers (stats) is half as high.
 * @param {(string | Panel[])[]} rows
 * @param {string} matchers
 */
function layOut(rows, matchers) {
  /** @type {Dashboard["panels"]} */
  const panels = [];
  let y = 0;
  for (const row of rows) {
    if (typeof row === "string") {
      const gridPos = { x: 0, y: y++, w: 24, h: 1 };
      panels.push({
        id: panels.length + 1,
        type: "row",
        title: row,
        gridPos,
        collapsed: false,
        panels: [],
      });
      continue;
    }
    const [w, h] = [24 / row.length, row.every(({ type }) => type === "stat") ? 4 : 8];
    for (const [index, panel] of row.entries()) {
      const targets = panel.targets.map((one) => ({ ...one, expr: scoped(one.expr, matchers) }));
      panels.push({ id: panels.length + 1, ...panel, targets, gridPos: { x: index * w, y, w, h } });
    }
    y += h;
  }
  return panels;
}

/**
 * @param {object} spec
 * @param {string} spec.name
 * @param {string} spec.title
 * @param {string} spec.description
 * @param {Variable[]} [spec.filters]
 * @param {string[]} [spec.matchers] For every selector, besides the cluster.
 * @param {(string | Panel[])[]} spec.rows Headings, and panels that share a line.
 * @returns {Dashboard}
 */
export const dashboard = ({ name, title, description, filters = [], matchers = [], rows }) => ({
  uid: `leasehold-${name}`,
  title: `Leasehold / ${title}`,
  description,
  tags: ["leasehold"],
  schemaVersion: 39,
  graphTooltip: 1, // One crosshair for all graphs.
  refresh: "30s",
  time: { from: "now-1h", to: "now" },
  links: [
    {
      type: "dashboards",
      title: "Leasehold",
      tags: ["leasehold"],
      icon: "dashboard",
      tooltip: "",
      asDropdown: false,
      includeVars: true,
      keepTime: true,
      targetBlank: false,
    },
  ],
  templating: {
    list: [
      { type: "datasource", name: "datasource", label: "Data source", query: "prometheus" },
      variable("job", "leasehold_leading"),
      // From `up`, which a cluster still has while all its nodes are down.
      variable("namespace", 'up{job="$job"}'),
      ...filters,
    ],
  },
  annotations: {
    list: [
      annotation("New leader", "orange", ELECTED),
      annotation("Restart", "purple", RESTARTED),
    ],
  },
  panels: layOut(rows, [CLUSTER, ...matchers].join(", ")),
});
