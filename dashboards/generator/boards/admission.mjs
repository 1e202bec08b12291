// Defines the Grafana dashboard "Admission and shedding": what is refused, for whom, and at which
// limit. To shed a request is to refuse it because of load. Metrics call admission control the
// `gate`, and a limit a `bound`.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard } from "../dashboard.mjs";
import { graph } from "../panels.mjs";
import { BOUND_USAGE, SHED, percentiles, quantile, rate, rateFromZero } from "../queries.mjs";

const REFUSED = 'leasehold_operations_total{outcome=~"unavailable|policy"}';

/**
 * The rate `part` as a share of all operations. It is absent while there are none.
 * @param {string} part A rate of operations.
 */
const share = (part) => `${part} / on () group_left () (${rate("leasehold_operations_total")} > 0)`;

export default dashboard({
  name: "admission",
  title: "Admission and shedding",
  description: "What is refused, for whom, and at which limit?",
  rows: [
    "Is the service shedding?",
    [
      graph("Share of operations", {
        help: "Shed: refused to protect others. Slow holders: refused to protect a slow database. Unavailable: the service could not serve. Policy: a policy denied, paused or failed.",
        show: {
          "{{outcome}}": share(rate(REFUSED, "outcome")),
          shed: share(SHED.shed),
          "slow holders": share(SHED["slow holders"]),
        },
        unit: "percentunit",
        empty: "No operations",
      }),
      graph("Shed by reason", {
        help: "queue_full is one busy lock, client is one busy client, domain is one flood, overloaded and timeout are a slow log. holders is a slow database behind the locks: see Locks.",
        show: { "{{reason}}": rate("leasehold_shed_total", "reason") },
        unit: "ops",
      }),
    ],
    "How much does admission control let in?",
    [
      graph("Limit and in flight", {
        help: "Acquires on the leader. The limit falls to what the Raft log can commit once they queue up.",
        show: { limit: "max(leasehold_gate_limit)", "in flight": "max(leasehold_gate_in_flight)" },
      }),
      graph("Gradient", {
        help: "1 while acquires wait no longer than their log entry takes.",
        show: { gradient: "min(leasehold_gate_gradient)" },
      }),
      graph("State", {
        help: "Shedding: it refuses the excess. Stalled: the disk or the quorum does not answer.",
        show: {
          "{{state}}": 'max by (state) (leasehold_gate_state{state!="normal"})',
          "throttled domains": "max(leasehold_gate_domains_held_back)",
        },
      }),
    ],
    [
      graph("Measured cost", {
        help: "A batch costs a sync and a round trip. If it has risen, look at the disks and the network.",
        show: { "{{of}}": "max by (of) (leasehold_gate_cost_seconds)" },
        unit: "s",
      }),
      graph("Time to refuse", {
        help: "Inside the node. Above 0.1 ms the node lacks CPU.",
        show: { "P99.9": quantile(0.999, "leasehold_gate_refusal_seconds") },
        unit: "s",
        empty: "Nothing shed",
      }),
    ],
    "Who is affected?",
    [
      graph("Operations by domain", {
        help: "Where the load comes from. Domains beyond 16 count as other.",
        show: {
          "{{domain}}": rateFromZero("leasehold_domain_operations_total", "domain, outcome", "domain"),
        },
        unit: "ops",
      }),
      graph("Shed by domain", {
        help: "Shedding in a single domain points to its clients or its policy. The reason holders points to its database.",
        show: {
          "{{domain}}: {{reason}}": `${rateFromZero("leasehold_domain_shed_total", "domain, reason")} > 0`,
        },
        unit: "ops",
        empty: "Nothing shed",
      }),
      graph("Acquire P99 by domain", {
        help: "Without the wait in the queue. A single slow domain points to its policy.",
        show: { "{{domain}}": quantile(0.99, "leasehold_domain_acquire_seconds", "domain") },
        unit: "s",
      }),
    ],
    "How close are the limits?",
    [
      graph("Limits used", {
        help: "On the fullest node. At 100 % requests are refused.",
        show: { "{{bound}}": BOUND_USAGE },
        unit: "percentunit",
        decimals: 1,
        reach: 1,
        above: 0.8,
      }),
      graph("Refusals by limit", {
        help: "Find the source of the load before you raise a limit.",
        show: { "{{bound}}": `${rate("leasehold_bound_refusals_total", "bound")} > 0` },
        unit: "ops",
        empty: "No refusals",
      }),
      graph("Refused connections and reads", {
        help: "Too many connections, or too many answers that clients have not read.",
        show: { "{{bound}}": rate("leasehold_http_over_bound_total", "bound") },
        unit: "ops",
      }),
    ],
    "Does work queue up?",
    [
      graph("Commands that wait for a batch", {
        help: "They grow when the log is slower than the clients. See Raft.",
        show: { "{{instance}}": "leasehold_propose_queue_commands" },
      }),
      graph("Wait for a batch", {
        help: "Up to one commit is normal. More means that batches are full.",
        show: percentiles("leasehold_propose_queue_seconds"),
        unit: "s",
      }),
      graph("Buffered bytes", {
        help: "On the fullest node. Unread answers point to slow clients.",
        show: {
          "unread answers": "max(leasehold_http_unread_bytes)",
          "forwarded requests": "max(leasehold_peer_request_bytes)",
        },
        unit: "bytes",
      }),
    ],
  ],
});
