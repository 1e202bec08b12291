// Builds the JSON of the four kinds of Grafana panel that the dashboards use: `graph`, `stat`,
// `bars` and `table`. Each takes a title and a `Spec`.

/** @import { Field, Panel, Target } from "../../tests/suites/monitoring/grafana.js" */

/**
 * @typedef {object} Spec
 * @property {string} help What the panel shows, and what to do about it.
 * @property {Record<string, string>} show Queries by legend.
 * @property {string} [unit]
 * @property {number} [decimals] Without it, Grafana rounds 99.96 % up and prints 2.56e-11 %.
 * @property {number} [reach] The axis of a graph goes at least this far.
 * @property {string} [empty] The text for no data.
 * @property {number} [above] Values from here up are bad.
 * @property {number} [below] Values below this are bad.
 * @property {string} [judged] The one legend of a stat that `above` and `below` apply to.
 */

export const datasource = { type: "prometheus", uid: "${datasource}" };
const reduceOptions = { calcs: ["lastNotNull"] };

/**
 * Colours a value red if `above` or `below` makes it bad, and otherwise green. A value without
 * either limit is blue.
 * @param {Pick<Spec, "above" | "below">} spec
 * @returns {Field["thresholds"]}
 */
function thresholds({ above, below }) {
  const lowest = below !== undefined ? "red" : above !== undefined ? "green" : "blue";
  const steps = [
    { color: lowest, value: null },
    ...(below === undefined ? [] : [{ color: "green", value: below }]),
    ...(above === undefined ? [] : [{ color: "red", value: above }]),
  ];
  return { mode: "absolute", steps };
}

/**
 * The unit, the thresholds and the text for no data, which apply to all values of a panel.
 * @param {Spec} spec
 * @returns {Field}
 */
const field = ({ unit = "short", decimals, empty = "No data", judged, above, below }) => ({
  unit,
  decimals,
  min: 0,
  noValue: empty,
  thresholds: thresholds(judged ? {} : { above, below }),
});

/**
 * Sets the property `id` to `value` for the fields that Grafana's `matcher` selects with `options`.
 * @param {string} matcher
 * @param {string} options
 * @param {string} id
 * @param {unknown} value
 */
const override = (matcher, options, id, value) => ({
  matcher: { id: matcher, options },
  properties: [{ id, value }],
});

/**
 * What all panels share: the title, the help text, and one query for each entry of `show`. Grafana
 * names the queries A, B, C and so on.
 * @param {string} title
 * @param {Spec} spec
 * @param {"range" | "instant" | "table"} kind
 */
function base(title, { help, show }, kind) {
  /** @type {Target[]} */
  const targets = Object.entries(show).map(([legendFormat, expr], index) => ({
    refId: String.fromCharCode(65 + index),
    datasource,
    expr,
    legendFormat,
    format: kind === "table" ? "table" : "time_series",
    instant: kind !== "range",
    range: kind === "range",
  }));
  return { title, description: help, datasource, targets };
}

/**
 * A graph of values over time.
 * @param {string} title
 * @param {Spec} spec
 * @returns {Panel}
 */
export const graph = (title, spec) => ({
  type: "timeseries",
  ...base(title, spec, "range"),
  fieldConfig: {
    defaults: {
      ...field(spec),
      color: { mode: "palette-classic" },
      custom: {
        axisSoftMax: spec.reach,
        fillOpacity: 8,
        showPoints: "auto",
        thresholdsStyle: { mode: (spec.above ?? spec.below) ? "dashed" : "off" },
      },
    },
    overrides: [],
  },
  options: {
    legend: { showLegend: true, displayMode: "list", placement: "bottom", calcs: [] },
    tooltip: { mode: "multi", sort: "desc" },
  },
});

/**
 * The present value as a large number. It uses an instant query, because a range query would keep
 * showing the last value of a cluster that is down.
 * @param {string} title
 * @param {Spec} spec
 * @returns {Panel}
 */
export const stat = (title, spec) => ({
  type: "stat",
  ...base(title, spec, "instant"),
  fieldConfig: {
    defaults: {
      ...field(spec),
      // Missing data must not look green.
      mappings: [
        {
          type: "special",
          options: { match: "null", result: { color: "text", text: field(spec).noValue } },
        },
      ],
    },
    overrides: spec.judged ? [override("byName", spec.judged, "thresholds", thresholds(spec))] : [],
  },
  options: {
    reduceOptions,
    orientation: "auto",
    colorMode: "value",
    graphMode: "none",
    justifyMode: "auto",
    textMode: "" in spec.show ? "value" : "value_and_name",
    wideLayout: true,
    showPercentChange: false,
    percentChangeColorMode: "standard",
  },
});

/**
 * The present values of several series, as horizontal bars.
 * @param {string} title
 * @param {Spec} spec
 * @returns {Panel}
 */
export const bars = (title, spec) => ({
  type: "bargauge",
  ...base(title, spec, "instant"),
  fieldConfig: {
    defaults: {
      ...field(spec),
      max: spec.unit === "percentunit" ? 1 : undefined,
      // Grafana would not name a bar that is the only one. So the legend is also set as the display
      // name, with `{{label}}` rewritten to `${__field.labels.label}`.
      displayName: Object.keys(spec.show)[0].replace(/\{\{(\w+)\}\}/g, "$${__field.labels.$1}"),
    },
    overrides: [],
  },
  options: {
    reduceOptions,
    orientation: "horizontal",
    displayMode: "basic",
    valueMode: "text",
    namePlacement: "left",
    showUnfilled: true,
    sizing: "manual",
    minVizWidth: 8,
    minVizHeight: 16,
    maxVizHeight: 32,
    legend: { showLegend: false, displayMode: "list", placement: "bottom", calcs: [] },
  },
});

/**
 * A table with one row for each present series, which shows its labels and not its value.
 * @param {string} title
 * @param {Spec} spec
 * @returns {Panel}
 */
export const table = (title, spec) => ({
  type: "table",
  ...base(title, spec, "table"),
  fieldConfig: {
    defaults: { unit: "string", noValue: field(spec).noValue },
    // The text for an empty table would also fill the cell of each label that a row lacks.
    overrides: [override("byRegexp", ".*", "noValue", "-")],
  },
  options: { frameIndex: 0, showHeader: true, cellHeight: "sm" },
  transformations: [{ id: "organize", options: { excludeByName: { Time: true, Value: true } } }],
});
