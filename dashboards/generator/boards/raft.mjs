// Defines the Grafana dashboard "Raft": whether the quorum is stable, whether the followers keep
// up, and what slows a write.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard } from "../dashboard.mjs";
import { graph, stat, table } from "../panels.mjs";
import { byMember, mean, percentiles, quantile, total } from "../queries.mjs";

/** The time at which a node last had an answer from each other member. */
const ANSWERED = "leasehold_member_answered_timestamp_seconds";

export default dashboard({
  name: "raft",
  title: "Raft",
  description: "Is the quorum stable, and what slows a write?",
  rows: [
    "Is the quorum stable?",
    [
      stat("Members", {
        help: "A majority of the voters must be up. Learners have no vote.",
        show: { voters: "max(leasehold_voters)", learners: "max(leasehold_learners)" },
      }),
      stat("Leadership in the time range", {
        help: "A leader steps down when it loses its quorum. Transfers count as takeovers.",
        show: {
          takeovers: total("leasehold_leader_changes_total"),
          "step-downs": total("leasehold_leader_step_downs_total"),
        },
      }),
      stat("State digests", {
        help: "Comparisons that matched in the time range. A node whose state differs stops with exit code 80.",
        show: {
          matched: total("leasehold_digests_compared_total"),
          "diverged nodes": "sum(max_over_time(leasehold_state_diverged[$__range]))",
        },
        judged: "diverged nodes",
        above: 1,
      }),
      stat("Command version", {
        help: "They differ during an upgrade.",
        show: {
          "in use": "max(leasehold_command_level)",
          "newest node": "max(leasehold_command_version)",
        },
      }),
    ],
    [
      table("Roles", {
        help: "Each node's own view. A node that is down has no row.",
        show: { "": "max by (instance, pod, role) (leasehold_role == 1)" },
      }),
      graph("Term", {
        help: "Each step is an election. A steady climb means that none succeeds.",
        show: { "{{instance}}": "leasehold_term" },
        unit: "none",
      }),
      graph("Unreachable members", {
        help: "As each node sees it. A node that misses all others is cut off.",
        show: { "{{instance}}": "leasehold_members_unreachable" },
        above: 1,
      }),
      graph("Time since last contact", {
        help: "The longest that any node has had no answer from this member.",
        show: { "node {{member}}": byMember(`timestamp(${ANSWERED}) - ${ANSWERED}`) },
        unit: "s",
        empty: "No other members",
      }),
    ],
    "Do the followers keep up?",
    [
      graph("Entries not replicated", {
        help: "What each member lacks of the leader's log. Growth points to its disk or network.",
        show: { "node {{member}}": byMember("leasehold_member_lag_entries") },
        above: 5000,
      }),
      graph("Entries not applied", {
        help: "In the node's log, but not in its state. Growth means no quorum, or too little CPU.",
        show: { "{{instance}}": "clamp_min(leasehold_log_index - leasehold_applied_index, 0)" },
      }),
      graph("Entries since the snapshot", {
        help: "A restart replays them. The line falls with each snapshot.",
        show: {
          "{{instance}}": "clamp_min(leasehold_applied_index - leasehold_snapshot_index, 0)",
        },
      }),
    ],
    "What slows a write?",
    [
      graph("Commit time", {
        help: "A batch, from proposed to applied. If fsync does not explain it, check the network.",
        show: percentiles("leasehold_commit_seconds"),
        unit: "s",
      }),
      graph("Fsync P99", {
        help: "Every write waits for the disks of a quorum.",
        show: {
          "{{instance}}": quantile(0.99, 'leasehold_stage_seconds{stage="fsync"}', "instance"),
        },
        unit: "s",
        above: 0.1,
      }),
    ],
    [
      graph("Log write P99 by step", {
        help: "Over all nodes. Queue is the wait for the previous fsync, write is CPU, sync is the disk.",
        show: {
          queue: quantile(0.99, "leasehold_log_queue_seconds"),
          write: quantile(0.99, "leasehold_log_write_seconds"),
          sync: quantile(0.99, "leasehold_log_sync_seconds"),
        },
        unit: "s",
      }),
      graph("Batching", {
        help: "These are averages. Batches grow with the load: near --batch-max the log is saturated.",
        show: {
          "commands in a batch": mean("leasehold_batch_commands"),
          "entries in an fsync": mean("leasehold_log_sync_entries"),
        },
      }),
    ],
  ],
});
