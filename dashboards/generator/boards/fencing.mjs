// Defines the Grafana dashboard "Fencing": whether clients use locks that they have lost, and
// whether the fence proxies stop them. A fence proxy stands in front of a storage system, and
// refuses requests with an outdated fencing token.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard, filter } from "../dashboard.mjs";
import { graph, stat } from "../panels.mjs";
import { rate, total } from "../queries.mjs";

const NO_PROXY = "No fence proxy is scraped";

/**
 * The selector for a metric of the fence proxies. A proxy runs beside its storage, so Prometheus
 * scrapes it in another job than the cluster, which the variable `proxy` chooses.
 * @param {string} name
 */
const proxy = (name, matcher = "") =>
  `leasehold_fence_proxy_${name}{job=~"$proxy"${matcher && `, ${matcher}`}}`;

/**
 * How often clients used an ended grant in this way during the time range.
 * @param {string} kind
 */
const uses = (kind) => total(`leasehold_stale_uses_total{kind="${kind}"}`);

export default dashboard({
  name: "fencing",
  title: "Fencing",
  description: "Do holders come back after they have lost a lock, and does a fence stop them?",
  filters: [
    {
      ...filter("proxy", "leasehold_fence_proxy_ready"),
      label: "Fence proxy",
      query: "label_values(leasehold_fence_proxy_ready, job)",
    },
  ],
  rows: [
    [
      stat("Late renewals", {
        help: "Renewals of lost grants in the time range. /ui/stale-holders names the locks and clients.",
        show: { "": uses("renewal") },
        above: 1,
      }),
      stat("Late releases", {
        help: "Releases of lost grants in the time range. The work outlasted its lock.",
        show: { "": uses("release") },
        above: 1,
      }),
      stat("Failed fence checks", {
        help: "Checks of ended grants in the time range. A refusal inside a database is not reported to the service.",
        show: { "": uses("fence_check") },
        above: 1,
      }),
      stat("Stopped by a proxy", {
        help: "Requests with a stale token that a fence proxy refused in the time range.",
        show: { "": total(proxy("requests_total", 'outcome="stale_token"')) },
        empty: NO_PROXY,
        above: 1,
      }),
    ],
    "Do holders come back too late?",
    [
      graph("Uses of ended grants", {
        help: "Each comes from a client that may have worked without its lock.",
        show: { "{{kind}}": rate("leasehold_stale_uses_total", "kind") },
        unit: "ops",
      }),
      graph("Grants lost", {
        help: "A holder that has crashed loses its grant too, but never comes back.",
        show: { "{{how}}": rate('leasehold_grants_ended_total{how!="released"}', "how") },
        unit: "ops",
      }),
    ],
    "What do the fence proxies refuse?",
    [
      graph("Proxy requests", {
        help: "stale_token is the fence at work. not_ready, check_unavailable and storage_failed also stop rightful holders.",
        show: {
          "{{outcome}}":
            `${rate(proxy("requests_total"), "outcome")} > 0 or ` +
            rate(proxy("requests_total", 'outcome="passed"'), "outcome"),
        },
        unit: "ops",
        empty: NO_PROXY,
      }),
      graph("Token checks", {
        help: "A proxy asks the service once about each new highest token.",
        show: { "{{verdict}}": rate(proxy("checks_total"), "verdict") },
        unit: "ops",
        empty: NO_PROXY,
      }),
    ],
    "Can current holders write?",
    [
      graph("Proxy ready", {
        help: "At 0, a proxy does not hold the lock on its storage, and refuses all writes.",
        show: { "{{instance}}": `max by (instance) (${proxy("ready")})` },
        reach: 1,
        empty: NO_PROXY,
      }),
      graph("Writes at the proxies", {
        help: "A new holder waits for the writes of older ones, including those whose outcome is unknown.",
        show: {
          "in flight": `sum(${proxy("writes_in_flight")})`,
          "outcome unknown": `sum(${proxy("settling")})`,
          waiting: `sum(${proxy("waiting")})`,
        },
        empty: NO_PROXY,
      }),
    ],
  ],
});
