// Defines the Grafana dashboard "Policies": what the policies decide, whether they fail, and what
// they cost. A policy is a WebAssembly program that gives a verdict on a request, and a binding
// applies it to some locks. In shadow mode, a binding's verdicts are only counted.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard, filter } from "../dashboard.mjs";
import { graph, stat, table } from "../panels.mjs";
import { mean, orRow, quantile, rate, rateFromZero, total } from "../queries.mjs";

/** The matcher for the policies that are chosen in the dashboard's variable `policy`. */
const CHOSEN = 'policy=~"$policy"';
const VERSION = "{{policy}}@{{version}}";

/** @param {string} counter */
const byVersion = (counter) => rate(`${counter}{${CHOSEN}}`, "policy, version");

/**
 * The rates of the verdicts of each binding in one mode, by legend.
 * @param {string} mode
 */
function verdicts(mode) {
  const counter = `leasehold_binding_verdicts_total{${CHOSEN}, mode="${mode}"}`;
  const rates = rateFromZero(counter, "binding, policy, mode, verdict", "binding, verdict");
  return { "{{binding}}: {{verdict}}": `${rates} > 0` };
}

export default dashboard({
  name: "policies",
  title: "Policies",
  description: "What do the policies decide, do they fail, and what do they cost?",
  filters: [filter("policy", "leasehold_policy_state")],
  rows: [
    "What do they decide?",
    [
      graph("Enforced verdicts", {
        help: "A jump in deny after a change of the binding is a reason to roll back.",
        show: verdicts("enforce"),
        unit: "ops",
        empty: "No enforced verdicts",
      }),
      graph("Shadow verdicts", {
        help: "What would happen if the binding were enforced.",
        show: verdicts("shadow"),
        unit: "ops",
        empty: "No shadow verdicts",
      }),
    ],
    "Do they fail?",
    [
      graph("Failures by kind", {
        help: "Requests without a verdict. The binding's on_failure decides what the client gets.",
        show: {
          [`${VERSION}: {{kind}}`]: `${rate(`leasehold_policy_failures_total{${CHOSEN}}`, "policy, version, kind")} > 0`,
        },
        unit: "ops",
        empty: "No failures",
      }),
      graph("Nodes where a version cannot run", {
        help: "The state compiling is temporary. For failed or quarantined, run leasehold policy show.",
        show: {
          [`${VERSION}: {{state}}`]: `sum by (policy, version, state) (leasehold_policy_state{${CHOSEN}, state!="ready"}) > 0`,
        },
        empty: "None",
      }),
      table("Versions", {
        help: "The state of each version on each node.",
        show: {
          "": orRow(
            `max by (policy, version, state, instance, pod) (leasehold_policy_state{${CHOSEN}} == 1)`,
            "policy",
            "No policies",
          ),
        },
      }),
    ],
    "What do they cost?",
    [
      graph("Evaluation P99", {
        help: "One call. Every request that the binding matches waits for it.",
        show: {
          [VERSION]: quantile(
            0.99,
            `leasehold_policy_evaluation_seconds{${CHOSEN}}`,
            "policy, version",
          ),
        },
        unit: "s",
        empty: "No evaluations",
      }),
      graph("Fuel per call", {
        help: "About one unit per instruction. It compares versions whatever the machine's load.",
        show: {
          [VERSION]: `${byVersion("leasehold_policy_fuel_total")} / (${byVersion("leasehold_policy_evaluation_seconds_count")} > 0)`,
        },
        empty: "No evaluations",
      }),
    ],
    "All policies, in the time range",
    [
      stat("Mean compile time", {
        help: "A node cannot run a version until it has compiled it, or loaded its kept code.",
        show: {
          "": mean("leasehold_policy_compile_seconds").replaceAll("$__rate_interval", "$__range"),
        },
        unit: "s",
        empty: "Nothing compiled",
      }),
      stat("Refused or not compiled", {
        help: "A refused upload does no harm. A stored version that does not compile shows in Versions.",
        show: { "": total("leasehold_policy_compile_failures_total") },
      }),
    ],
    [
      stat("Loaded without compiling", {
        help: "Large policies whose compiled code was kept on disk.",
        show: { "": total("leasehold_policy_cache_hits_total") },
      }),
      stat("Kept code", {
        help: "The most compiled code that a node keeps on disk. Its limit is --policy-cache-max-bytes.",
        show: { "": "max(leasehold_policy_cache_bytes)" },
        unit: "bytes",
      }),
      stat("Renewals without a verdict", {
        help: "They passed because the policies took too long.",
        show: { "": total("leasehold_policy_renewals_unjudged_total") },
        above: 1,
      }),
    ],
  ],
});
