// Defines the Grafana dashboard "Locks": how long clients wait for locks and hold them, and whether
// they lose them.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard } from "../dashboard.mjs";
import { bars, graph, stat, table } from "../panels.mjs";
import { HOLDERS, ofLeader, percentiles, quantile, rate } from "../queries.mjs";

/**
 * The ten locks with the highest value of a gauge. Metrics of single locks come from an optional
 * scrape job, whose name is that of the cluster's job with the suffix `-resources`.
 * @param {string} gauge
 */
const top = (gauge) =>
  `sort_desc(topk(10, max by (resource) (${gauge}{job="$job-resources", namespace="$namespace"} > 0)))`;

export default dashboard({
  name: "locks",
  title: "Locks",
  description: "How long do clients wait and hold, and do they lose locks?",
  rows: [
    [
      stat("Locks", {
        help: "Resources that are held or waited for.",
        show: { "": ofLeader("leasehold_locks") },
      }),
      stat("Waiters", {
        help: "Tickets in all queues.",
        show: { "": ofLeader("leasehold_waiters") },
      }),
      stat("Leases", {
        help: "Live leases, with or without a grant.",
        show: { "": ofLeader("leasehold_leases") },
      }),
      stat("Clients", {
        help: "Clients with a lease, a ticket or a remembered request.",
        show: { "": ofLeader("leasehold_clients") },
      }),
    ],
    "How long do workers wait?",
    [
      graph("Wait in the queue", {
        help: "Counted when a wait ends, so a stuck queue shows only in Oldest waiter.",
        show: percentiles("leasehold_wait_seconds"),
        unit: "s",
        empty: "No wait ended",
      }),
      graph("Oldest waiter", {
        help: "A straight rise is a queue that does not move. The lock's page in /ui/ says why.",
        show: { age: "max(leasehold_oldest_waiter_age_seconds)" },
        unit: "s",
        above: 900,
      }),
      graph("How waits end", {
        help: "Every outcome except granted means that the waiter left without the lock.",
        show: { "{{how}}": rate("leasehold_waits_ended_total", "how") },
        unit: "ops",
      }),
    ],
    "Is a lock held for too long?",
    [
      graph("Hold time", {
        help: "From a grant to its end, counted at the end.",
        show: percentiles("leasehold_hold_seconds"),
        unit: "s",
        empty: "No grant ended",
      }),
      graph("Oldest grant", {
        help: "Compare it with your longest job. A hung holder may go on renewing.",
        show: { age: "max(leasehold_oldest_grant_age_seconds)" },
        unit: "s",
      }),
      graph("Handover", {
        help: "From freeing a lock to waking its next holder. With the hold time, it limits the rate of one lock.",
        show: percentiles("leasehold_handover_seconds"),
        unit: "s",
        empty: "No handovers",
      }),
    ],
    "In which domain are the holders slow?",
    [
      graph("Hold time by domain", {
        help: "Released grants, without elections. A hold target must lie well above a healthy domain's hold times.",
        show: {
          "{{domain}}: P50": quantile(0.5, "leasehold_domain_hold_seconds", "domain"),
          "{{domain}}: P99": quantile(0.99, "leasehold_domain_hold_seconds", "domain"),
        },
        unit: "s",
        empty: "No lock was released",
      }),
      graph("Holders and their limit", {
        help: "Live grants by domain, without elections. A limit shows only while a hold target limits some of them.",
        show: HOLDERS,
      }),
      graph("Slow holders", {
        help: "1 while the leader reports a domain's holders as slow, and the limit of each kind of callers that a hold target limits.",
        show: {
          "{{domain}}: slow": "max by (domain) (leasehold_domain_holders_slowdown)",
          "{{domain}}: limit at {{hold_target_ms}} ms, wait {{wait}}":
            "max by (domain, hold_target_ms, wait) (leasehold_kind_holders_limit)",
        },
        empty: "No slow holders",
      }),
    ],
    "Do holders lose their locks?",
    [
      graph("Grants issued and ended", {
        help: "After expired, forced or revoked, the old holder may still work: only a fence stops it.",
        show: {
          issued: rate("leasehold_grants_issued_total"),
          "{{how}}": rate("leasehold_grants_ended_total", "how"),
        },
        unit: "ops",
      }),
      graph("Renewals and expiries", {
        help: "If renewals fall and expiries follow, clients have died or cannot reach the service.",
        show: {
          renewals: rate("leasehold_renewals_total"),
          "expired leases": rate("leasehold_leases_expired_total"),
        },
        unit: "ops",
      }),
    ],
    "Do the scheduled jobs succeed?",
    [
      graph("Jobs", {
        help: "Scheduled jobs by state. Only a job that has asked for an alert can be overdue.",
        show: { "{{state}}": "max by (state) (leasehold_jobs)" },
      }),
      table("Troubled jobs", {
        help: "Up to 100 jobs that are overdue, or whose last run has failed within a day. The page Jobs in /ui/ shows their runs.",
        show: { "": "max by (resource, state) (leasehold_job_trouble)" },
        empty: "None reported",
      }),
    ],
    "Which resources?",
    [
      bars("Longest queues", {
        help: "Needs the optional scrape job for single resources: see docs/monitoring.md.",
        show: { "{{resource}}": top("leasehold_resource_waiters") },
        empty: "No waiters, or not scraped",
      }),
      bars("Held longest", {
        help: "Needs the optional scrape job for single resources: see docs/monitoring.md.",
        show: { "{{resource}}": top("leasehold_resource_held_seconds") },
        unit: "s",
        empty: "No grants, or not scraped",
      }),
    ],
  ],
});
