// Defines the Grafana dashboard "Overview", which shows whether the service is healthy now.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard } from "../dashboard.mjs";
import { bars, graph, stat, table } from "../panels.mjs";
import {
  BOUND_USAGE,
  HOLDERS,
  SHED,
  ofLeader,
  orRow,
  percentiles,
  quantile,
  rate,
  total,
} from "../queries.mjs";

const ACQUIRE = 'leasehold_operation_seconds{operation="acquire"}';
// The operations that count as failures of the service. They must be the same as in
// `job:leasehold_operations_failed:rate2m` of ../../prometheus/recording.yml, or the panel "Served"
// would disagree with the alerts.
const FAILED = [
  total('leasehold_operations_total{outcome="unavailable"}'),
  total('leasehold_shed_total{reason=~"capacity|connections|overloaded|timeout"}'),
].join(" + ");
const CONCERNS = "max by (code, severity, instance, pod) (leasehold_attention == 1)";

export default dashboard({
  name: "overview",
  title: "Overview",
  description: "Is the service healthy now?",
  rows: [
    "Does anything need attention?",
    [
      stat("Leaders", {
        help: "Should be 1. Without a leader nothing is granted or renewed: see Raft. Two may grant the same lock.",
        show: { "": "sum(leasehold_leading) or 0 * count(up)" },
        below: 1,
        above: 2,
      }),
      stat("Nodes down", {
        help: "Nodes that Prometheus cannot scrape.",
        show: { "": "sum(1 - up)" },
        above: 1,
      }),
      stat("Served", {
        help: "Operations in the time range for which the service was available and had capacity. Requests that reached no node are not counted.",
        show: { "": `1 - (${FAILED}) / (${total("leasehold_operations_total")} > 0)` },
        unit: "percentunit",
        decimals: 3,
        below: 0.999,
        empty: "No operations",
      }),
      stat("Acquire P99", {
        help: "A successful acquire, without its wait in the queue.",
        show: { "": quantile(0.99, ACQUIRE) },
        unit: "s",
        above: 0.25,
        empty: "No acquires",
      }),
      stat("Oldest waiter", {
        help: "Age of the oldest ticket, outside the domains set to --long-waits. See Locks.",
        show: { "": "max(leasehold_oldest_waiter_age_seconds)" },
        unit: "s",
        above: 900,
      }),
      stat("Oldest grant", {
        help: "Age of the oldest live grant, apart from leader elections.",
        show: { "": "max(leasehold_oldest_grant_age_seconds)" },
        unit: "s",
      }),
    ],
    [
      table("Firing alerts", {
        help: "Needs the shipped alert rules. Each alert has a heading in docs/runbooks.md.",
        show: { "": 'max without (alertstate, job, namespace) (ALERTS{alertstate="firing"})' },
        empty: "None",
      }),
      table("Needs attention", {
        help: "What the nodes report. /ui/ on that node has the details.",
        show: { "": orRow(CONCERNS, "code", "Nothing reported") },
      }),
      bars("Limits used", {
        help: "At 100 % requests are refused. See Admission and shedding.",
        show: { "{{bound}}": BOUND_USAGE },
        unit: "percentunit",
        decimals: 1,
        above: 0.8,
      }),
    ],
    "What do clients get?",
    [
      graph("Operations by outcome", {
        help: "Only shed and unavailable are failures of the service. Contention is a lock that was taken. Slow holders are acquires that were refused to protect a slow database.",
        show: {
          "{{outcome}}": rate('leasehold_operations_total{outcome!="shed"}', "outcome"),
          ...SHED,
        },
        unit: "ops",
      }),
      graph("Acquire without its wait", {
        help: "The time that the service needs. If it rises, look for the stage that rose.",
        show: percentiles(ACQUIRE),
        above: 0.25,
        unit: "s",
      }),
      graph("Wait in the queue", {
        help: "Time spent waiting for other holders, counted when a wait ends.",
        show: percentiles("leasehold_wait_seconds"),
        unit: "s",
        empty: "No wait ended",
      }),
    ],
    [
      graph("Grants and waiters", {
        help: "Waiters that grow while grants stay level point to a slow holder.",
        show: { grants: ofLeader("leasehold_grants"), waiters: ofLeader("leasehold_waiters") },
      }),
      graph("P99 by stage", {
        help: "Where a write spends its time on the leader. Quorum includes fsync.",
        show: {
          "{{stage}}": `max by (stage) (${quantile(0.99, "leasehold_stage_seconds", "stage, instance")} and on (instance) leasehold_leading == 1)`,
        },
        unit: "s",
      }),
      graph("P99 by operation", {
        help: "Successful operations on the leader. Renewals must stay far below the shortest TTL.",
        show: { "{{operation}}": quantile(0.99, "leasehold_operation_seconds", "operation") },
        unit: "s",
      }),
    ],
    "Is the database behind the locks slow?",
    [
      graph("Median hold time by domain", {
        help: "The latency of whatever the locks protect, counted at each release. In a freeze the line ends, and the holders stay.",
        show: { "{{domain}}": quantile(0.5, "leasehold_domain_hold_seconds", "domain") },
        unit: "s",
        empty: "No lock was released",
      }),
      graph("Holders and their limit", {
        help: "Live grants by domain, without elections. A limit shows only while the domain's hold target refuses acquires.",
        show: HOLDERS,
      }),
    ],
  ],
});
