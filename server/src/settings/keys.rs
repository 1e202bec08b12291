//! The table of all settings.

/// One setting.
#[derive(Debug)]
pub struct Key {
    /// Its name in files, and with `LEASEHOLD_` before it in the environment.
    pub name: &'static str,
    /// What stands for its value in the help.
    pub value: &'static str,
    /// Its default, as it would be written.
    pub default: &'static str,
    /// What it does, with its unit.
    pub help: &'static str,
}

impl Key {
    /// Its name as a flag.
    #[must_use]
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// It may be given several times; commas do the same.
    #[must_use]
    pub fn is_list(&self) -> bool {
        self.value.ends_with(",...")
    }

    /// Its value as it may be shown: the address of a store may hold a password.
    pub(super) fn shown<'a>(&self, value: &'a str) -> &'a str {
        if self.name == "fence_url" && !value.is_empty() { "(hidden)" } else { value }
    }

    pub(super) fn is_number(&self) -> bool {
        matches!(self.value, "N" | "MS" | "BYTES")
    }
}

const fn key(
    name: &'static str,
    value: &'static str,
    default: &'static str,
    help: &'static str,
) -> Key {
    Key { name, value, default, help }
}

/// All settings, in the order of the help.
///
/// Those marked (new cluster) are replicated: they seed a cluster when it is founded, and change
/// nothing later.
pub const KEYS: &[Key] = &[
    key("data_dir", "DIR", "./leasehold-data", "Where the node keeps its files"),
    key(
        "listen",
        "ADDR",
        "127.0.0.1:7070",
        "Address of the HTTP API; several with commas; port 0 takes a free one",
    ),
    key("ops_listen", "ADDR", "", "Move health and metrics to an address of their own"),
    key("node_id", "N", "1", "Which node of the cluster this is"),
    key(
        "advertise_http",
        "ADDR",
        "",
        "Address of the HTTP API as others are told [the first of listen]",
    ),
    key(
        "peer_listen",
        "ADDR",
        "",
        "Where other nodes are answered; without it, and without peers, the node stays alone",
    ),
    key(
        "advertise_peer",
        "ADDR",
        "",
        "Address for other nodes as they are told [its entry in peers, else peer_listen]",
    ),
    key(
        "peers",
        "ID=ADDR,...",
        "",
        "Founders of a new cluster with their peer addresses, the same on each; later where members may be",
    ),
    key(
        "join",
        "URL,...",
        "",
        "A running cluster that takes this empty node in; with data already there it changes nothing",
    ),
    key(
        "raft_profile",
        "lan|wan",
        "lan",
        "Timing between nodes in one building, or in several towns",
    ),
    key("hosts", "NAMES", "", "Host names under which browsers reach this node, with commas"),
    key(
        "trusted_proxies",
        "ADDR,...",
        "",
        "Proxies whose X-Forwarded-For names the client: IP addresses, or networks like 10.0.0.0/8",
    ),
    key(
        "token_floor",
        "N|auto",
        "",
        "Every token is above this one; auto is at least 2^40 above the highest at each fence_url",
    ),
    key(
        "fence_url",
        "URL,...",
        "",
        "A PostgreSQL or Redis with a fence, asked for its highest token at each start",
    ),
    key("ca_file", "FILE", "", "Authorities to trust for fence_url [the machine's]"),
    key(
        "log_queue_bytes",
        "BYTES",
        "1048576",
        "Log lines that wait for a slow reader; more are dropped and counted",
    ),
    key("log_format", "text|json", "text", "How log lines are written to standard error"),
    key("http_workers", "N", "0", "Threads that speak HTTP; 0 is one a core"),
    key("connections_max", "N", "15000", "Open connections"),
    key("body_max_bytes", "BYTES", "32768", "Largest body of a single operation"),
    key("bulk_body_max_bytes", "BYTES", "262144", "Largest body of a batch"),
    key("head_max_bytes", "BYTES", "32768", "Largest head of a request, at most 131072"),
    key("body_timeout_ms", "MS", "5000", "How long a body may take to arrive"),
    key("idle_timeout_ms", "MS", "75000", "How long a connection may be idle"),
    key(
        "write_timeout_ms",
        "MS",
        "30000",
        "How long a client may take nothing of an answer that is being sent",
    ),
    key("watch_streams_max", "N", "1000", "Open streams of watchers"),
    key(
        "answers_max_bytes",
        "BYTES",
        "268435456",
        "Answers that their clients have not read, in all; beyond it reads are refused",
    ),
    key(
        "client_grants_max",
        "N",
        "",
        "Grants with waiters, and leases, of one client; same on each node [half of grants_max and leases_max, at least 100]",
    ),
    key("events_max", "N", "262144", "Changes that watchers can still be told of"),
    key("audit_max", "N", "100000", "Records of the audit that are kept"),
    key("drain_ms", "MS", "10000", "How long a stop waits for answers"),
    key(
        "propose_queue_max",
        "N",
        "8192",
        "Commands that wait for a log entry before acquires are refused",
    ),
    key("batch_max", "N", "512", "Commands in one log entry"),
    key(
        "batches_in_flight_max",
        "N",
        "1",
        "Log entries handed to Raft and not applied; more suit nodes that are far from each other",
    ),
    key(
        "reserve_bytes",
        "BYTES",
        "67108864",
        "Disk space kept for releases and expiries; at least what is written in two seconds. A quarter more is kept for a restart",
    ),
    key(
        "digest_every",
        "N",
        "16384",
        "Log entries after which nodes compare digests of their states; 0 never, same on each node",
    ),
    key(
        "snapshot_log_bytes",
        "BYTES",
        "33554432",
        "Log bytes after which a snapshot is written, at least",
    ),
    key(
        "ttl_min_ms",
        "MS",
        "500",
        "Shortest TTL; with peers at least two elections, 1600 on lan and 6000 on wan (new cluster)",
    ),
    key("ttl_max_ms", "MS", "86400000", "Longest TTL (new cluster)"),
    key("queue_max", "N", "256", "Waiters for one resource (new cluster)"),
    key("client_waiters_max", "N", "10000", "Waiting requests of one client (new cluster)"),
    key("waiters_max", "N", "200000", "Waiting requests in all (new cluster)"),
    key("grants_max", "N", "2000000", "Grants in all (new cluster)"),
    key("leases_max", "N", "2500000", "Leases in all (new cluster)"),
    key("lease_grants_max", "N", "10000", "Grants and waiting requests of one lease (new cluster)"),
    key("metadata_max_bytes", "BYTES", "268435456", "Metadata of clients in all (new cluster)"),
    key(
        "client_remembered_max",
        "N",
        "64",
        "Ended requests remembered for one client (new cluster)",
    ),
    key("remembered_max", "N", "1000000", "Ended requests remembered in all (new cluster)"),
    key("remember_ms", "MS", "600000", "How long an ended request is remembered (new cluster)"),
    key(
        "claim_window_ms",
        "MS",
        "2000",
        "How long a lost connection keeps its place in line (new cluster)",
    ),
    key("end_piece_max", "N", "256", "Grants that one step of ending a lease ends (new cluster)"),
    key(
        "deadlock_walk_max",
        "N",
        "10000",
        "Edges that one search for a deadlock looks at (new cluster)",
    ),
    key(
        "overtaken_max",
        "N",
        "64",
        "How often a waiter is overtaken before it rises a step (new cluster)",
    ),
    key("history_max", "N", "1000000", "Ended grants on record (new cluster)"),
    key("history_ms", "MS", "7776000000", "How long ended grants stay on record (new cluster)"),
];
