// Defines the Grafana dashboard "Node": the restarts, releases, resources and HTTP traffic of the
// nodes. The variable `instance` limits every panel to the chosen nodes.
//
// In `rows`, a string is a heading, and an array is one line of panels. The `show` of a panel maps
// each legend to its PromQL query. ../panels.mjs describes the other options, and ../dashboard.mjs
// limits the queries to the chosen cluster.

import { dashboard, filter } from "../dashboard.mjs";
import { graph, stat, table } from "../panels.mjs";
import { quantile, rate, total } from "../queries.mjs";

export default dashboard({
  name: "node",
  title: "Node",
  description: "Did a node restart, what does it run, and what does it use?",
  filters: [filter("instance", "up")],
  matchers: ['instance=~"$instance"'],
  rows: [
    "What runs, and since when?",
    [
      table("Releases", {
        help: "They should differ only during an upgrade.",
        show: { "": "max by (instance, pod, version, commit) (leasehold_build_info)" },
      }),
      graph("Uptime", {
        help: "A fall to 0 is a restart.",
        show: { "{{instance}}": "time() - process_start_time_seconds" },
        unit: "s",
      }),
      stat("Faults in the time range", {
        help: "A panic is a bug: see the log. Lines and spans are lost when their reader is slow or down.",
        show: {
          panics: total("leasehold_http_panics_total"),
          "lost log lines": total("leasehold_log_lines_dropped_total"),
          "lost spans": total('leasehold_trace_spans_total{outcome!="exported"}'),
        },
        above: 1,
      }),
    ],
    "Is the machine large enough?",
    [
      graph("CPU", {
        help: "100 % is one core.",
        show: { "{{instance}}": rate("process_cpu_seconds_total", "instance") },
        unit: "percentunit",
      }),
      graph("Memory", {
        help: "Resident memory. It follows the number of grants, leases and connections.",
        show: { "{{instance}}": "process_resident_memory_bytes" },
        unit: "bytes",
      }),
      graph("File descriptors used", {
        help: "Each connection takes one.",
        show: { "{{instance}}": "process_open_fds / process_max_fds" },
        unit: "percentunit",
        above: 0.8,
      }),
      graph("Time stalled", {
        help: "The leader did not run, and extended every deadline. Look for swapping or CPU throttling.",
        show: { "{{instance}}": rate("leasehold_outage_seconds_total", "instance") },
        unit: "percentunit",
      }),
    ],
    "Is there enough disk space?",
    [
      graph("Disk free", {
        help: "When only the reserve is left, acquires are refused.",
        show: { "{{instance}}": "leasehold_storage_free_bytes / leasehold_storage_size_bytes" },
        unit: "percentunit",
        below: 0.1,
      }),
      graph("Data files", {
        help: "If free space falls while these stay level, something else fills the disk.",
        show: {
          "{{instance}} {{file}}": "leasehold_storage_file_bytes",
          "{{instance}} history budget": "leasehold_history_max_bytes",
          "{{instance}} journal": "leasehold_journal_bytes",
          "{{instance}} journal budget": "leasehold_journal_max_bytes",
          "{{instance}} snapshot": "leasehold_snapshot_bytes",
        },
        unit: "bytes",
      }),
      graph("Log written", {
        help: "--reserve-bytes must hold two seconds of it.",
        show: { "{{instance}}": rate("leasehold_log_written_bytes_total", "instance") },
        unit: "Bps",
      }),
    ],
    "What do its clients do?",
    [
      graph("Requests by route", {
        help: "Counted by the node that the client called.",
        show: { "{{route}}": rate("leasehold_http_requests_total", "route") },
        unit: "reqps",
      }),
      graph("Problems by code", {
        help: "Requests that did not succeed, apart from those that a policy paused.",
        show: { "{{outcome}}": rate('leasehold_http_requests_total{outcome!~"ok|not_yet"}', "outcome") },
        unit: "reqps",
        empty: "No problems",
      }),
      graph("Request P99 by route", {
        help: "With forwarding, and with the wait for a lock.",
        show: { "{{route}}": quantile(0.99, "leasehold_http_request_seconds", "route") },
        unit: "s",
      }),
    ],
    [
      graph("Connections", {
        help: "Waiting requests and watchers keep a connection open.",
        show: {
          "{{instance}} open": "leasehold_http_connections",
          "{{instance}} waiting": "leasehold_http_waiting",
          "{{instance}} watching": "leasehold_watch_streams",
        },
      }),
      graph("Forwarding", {
        help: "Followers forward to the leader. not_sent and no_answer point to an election or the network.",
        show: {
          "{{outcome}}": rate("leasehold_http_forwarded_total", "outcome"),
          received: rate("leasehold_http_forwarded_in_total"),
        },
        unit: "reqps",
      }),
      graph("Watch events", {
        help: "A gap means that a watcher fell behind the retained events.",
        show: {
          events: rate("leasehold_watch_events_total"),
          gaps: rate("leasehold_watch_gaps_total"),
        },
        unit: "ops",
      }),
    ],
  ],
});
