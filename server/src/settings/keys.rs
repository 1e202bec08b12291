//! The table of all settings of `serve`.
//!
//! Each row of `GROUPS` defines a flag (`--drain-ms`), an environment variable
//! (`LEASEHOLD_DRAIN_MS`), a key of the settings file (`drain_ms`), and a line of the help and of
//! `docs/settings.md`. A numeric setting also names the field of `Settings` that receives its
//! value, so it needs no code elsewhere.

use super::Settings;
use clap::{Arg, ArgAction};
use std::time::Duration;

/// The settings under one heading of the help and the reference.
pub(super) struct Group {
    pub(super) heading: &'static str,
    pub(super) keys: &'static [Key],
}

/// One setting.
pub(super) struct Key {
    pub(super) name: &'static str,
    /// The placeholder for the value in the help. If it ends with `,...`, the flag may be repeated.
    pub(super) value: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: Kind,
    /// Whether the setting is rarely changed. It is then listed by `--help`, but not by `-h`.
    is_tuning: bool,
}

pub(super) enum Kind {
    /// A value that is neither a switch nor a plain number. The module `resolve` has its own code
    /// to parse each such setting.
    Text { default: &'static str },
    /// A flag without a value; `true` or `false` in a file or variable.
    Switch,
    /// A whole number of at least `min`. It is stored in `field`, and the value of that field in
    /// [`Settings::defaults`] is its default.
    Number { min: u64, field: Field },
}

/// Selects the field in which a numeric setting is stored.
type Field = fn(&mut Settings) -> &mut dyn Number;

/// A numeric field of any width. A duration counts in milliseconds.
pub(super) trait Number {
    fn get(&self) -> u64;
    /// Returns `None` if the value does not fit.
    fn set(&mut self, value: u64) -> Option<()>;
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Number for $integer {
            fn get(&self) -> u64 {
                *self as u64
            }

            fn set(&mut self, value: u64) -> Option<()> {
                value.try_into().ok().map(|value| *self = value)
            }
        }
    )+};
}
integers!(u16, u32, u64, usize);

impl Number for Duration {
    fn get(&self) -> u64 {
        leasehold_process::duration::ms(*self)
    }

    fn set(&mut self, value: u64) -> Option<()> {
        *self = Self::from_millis(value);
        Some(())
    }
}

impl Key {
    /// Hides the values that may contain a password.
    pub(super) fn redact<'a>(&self, value: &'a str) -> &'a str {
        let secret = matches!(self.name, "fence_url" | "otlp_headers");
        if secret && !value.is_empty() { "(hidden)" } else { value }
    }

    /// Whether `--print-config` writes the value as a TOML number, if it is one.
    pub(super) fn is_number(&self) -> bool {
        matches!(self.value, "N" | "MS" | "BYTES") || self.name == "node_id"
    }

    /// Whether the setting is stored in the cluster when that is created, and is ignored on later
    /// starts.
    pub(super) fn is_replicated(&self) -> bool {
        self.help.ends_with("(bootstrap only)")
    }

    /// The default as text. It is empty if there is no default, or if that depends on other
    /// settings.
    pub(super) fn default_text(&self, defaults: &mut Settings) -> String {
        match self.kind {
            Kind::Switch => "false".to_owned(),
            Kind::Text { default } => default.to_owned(),
            Kind::Number { field, .. } => field(defaults).get().to_string(),
        }
    }

    fn flag(&self, defaults: &mut Settings) -> Arg {
        let flag = Arg::new(self.name).long(self.name.replace('_', "-")).help(self.help);
        let flag = flag.hide_short_help(self.is_tuning);
        if matches!(self.kind, Kind::Switch) {
            return flag.action(ArgAction::SetTrue);
        }
        let action = if self.value.ends_with(",...") { ArgAction::Append } else { ArgAction::Set };
        let flag = flag.value_name(self.value).action(action).allow_hyphen_values(true);
        let default = self.default_text(defaults);
        if default.is_empty() { flag } else { flag.default_value(default) }
    }
}

/// Every setting, in the order of the help.
pub(super) fn all() -> impl Iterator<Item = &'static Key> {
    GROUPS.iter().flat_map(|group| group.keys)
}

/// A flag for each setting.
pub(super) fn flags() -> Vec<Arg> {
    let mut defaults = Settings::defaults();
    let mut flags = Vec::new();
    for group in GROUPS {
        for key in group.keys {
            flags.push(key.flag(&mut defaults).help_heading(group.heading));
        }
    }
    flags
}

type Str = &'static str;

const fn text(name: Str, value: Str, default: Str, help: Str) -> Key {
    Key { name, value, help, kind: Kind::Text { default }, is_tuning: false }
}

const fn switch(name: Str, help: Str) -> Key {
    Key { name, value: "", help, kind: Kind::Switch, is_tuning: false }
}

const fn number(name: Str, value: Str, min: u64, field: Field, help: Str) -> Key {
    Key { name, value, help, kind: Kind::Number { min, field }, is_tuning: false }
}

const fn tuning(name: Str, value: Str, min: u64, field: Field, help: Str) -> Key {
    Key { is_tuning: true, ..number(name, value, min, field, help) }
}

/// All settings, in the order of the help. The arguments of a row are:
///
/// - `text`: the name, the placeholder, the default, and the help.
/// - `switch`: the name and the help.
/// - `number` and `tuning`: the name, the placeholder, the minimum, the field, and the help.
#[rustfmt::skip]
pub(super) const GROUPS: &[Group] = &[
    Group { heading: "Node", keys: &[
        text("data_dir", "DIR", "./leasehold-data",
            "Directory for the node's data; beyond loopback it must be given, unless the default exists"),
        text("listen", "ADDR", "127.0.0.1:7070",
            "Addresses of the HTTP API and the dashboard, separated by commas; port 0 picks a free port; beyond loopback, see --secrets-dir"),
        text("ops_listen", "ADDR", "",
            "Serve health checks and metrics on this address instead of the API's, which keeps /livez"),
        text("hosts", "NAMES", "",
            "Host names that browsers use to reach this node, separated by commas"),
        text("trusted_proxies", "ADDR,...", "",
            "Proxies whose X-Forwarded-For header is trusted: IP addresses, or networks like 10.0.0.0/8"),
        number("drain_ms", "MS", 0, |it| &mut it.drain,
            "Grace period for requests in flight at shutdown"),
    ] },
    Group { heading: "Cluster", keys: &[
        text("node_id", "N|auto", "1",
            "ID of this node in the cluster; auto gets one assigned, stores it in the data directory, and requires --join"),
        text("advertise_http", "ADDR", "",
            "Address at which clients reach this node [default: the first --listen address]"),
        text("peer_listen", "ADDR", "",
            "Address to listen on for peer traffic; without this or --peers, the node runs alone"),
        text("advertise_peer", "ADDR", "",
            "Address at which the other nodes reach this one; each node needs its own [default: this node's entry in --peers, or else --peer-listen]"),
        text("peers", "ID=ADDR,...", "",
            "Initial members and their peer addresses, used only as address hints after bootstrap; must be the same on every node"),
        text("join", "ADDR,...", "",
            "Cluster for an empty node to join: peer addresses, or API URLs if there is no cluster key; with --node-id auto, list every node"),
        text("raft_profile", "lan|wan", "lan",
            "Heartbeat and leader election timing: lan within one site, wan across sites"),
        text("cluster_name", "NAME", "",
            "Cluster name to show in the dashboard; must be the same on every node [default: the start of the cluster ID]"),
        text("token_jump", "on|off", "on",
            "Whether fencing tokens of a new cluster start from the clock instead of at 1, and jump after a cold start, so that lost or old data issues none again; change it later with `leasehold cluster token-jump`"),
        text("command_version_max", "N", "",
            "Highest command version (format of Raft log entries) to enable after an upgrade, so that a rollback needs no restore; the lowest is 8 [default: no limit]"),
        number("digest_every", "N", 0, |it| &mut it.node.digest_every,
            "Compare state hashes between nodes after this many log entries; 0 disables the check; must be the same on every node"),
    ] },
    Group { heading: "Authentication and TLS", keys: &[
        text("secrets_dir", "DIR", "",
            "Directory from `leasehold generate secrets`; stands for --auth required, --admin-credential-file, --cluster-key-file, --tls-cert and --tls-key, each of which overrides it"),
        switch("insecure",
            "Allow listening beyond loopback without required credentials, TLS or a cluster key; turns none of them off"),
        text("auth", "off|transitional|required", "off",
            "Whether requests need a credential; transitional also accepts requests without a credential or without TLS"),
        text("admin_credential_file", "FILE", "",
            "File with the secret of the initial admin; must be the same on every node [default: admin-credential in the data directory, created if missing]"),
        text("cluster_key_file", "FILE", "",
            "File with the shared keys that authenticate and encrypt peer traffic, one per line; must be the same on every node"),
        text("tls_cert", "FILE", "",
            "PEM file with the API's certificate and its chain; reloaded when it changes"),
        text("tls_key", "FILE", "",
            "PEM file with the private key for --tls-cert [default: the --tls-cert file]"),
        text("tls_client_ca", "FILE", "",
            "CA certificates for verifying client certificates (mTLS)"),
        tuning("credential_staleness_max_ms", "MS", 2_000, |it| &mut it.http.access.staleness_max,
            "Time that a node accepts stored credentials after it loses contact with the leader"),
    ] },
    Group { heading: "JWT authentication", keys: &[
        text("jwt_issuer", "URL", "",
            "Issuer whose JWTs clients can authenticate with"),
        text("jwt_audience", "NAME", "leasehold",
            "Audience (aud claim) that a JWT must have"),
        text("jwt_keys", "URL|FILE", "",
            "The issuer's JWKS [default: found by OIDC discovery]"),
        text("jwt_ca_file", "FILE", "",
            "CA certificates for connecting to the issuer [default: the system's CAs]"),
        text("jwt_bearer_file", "FILE", "",
            "File with a bearer credential for fetching the JWKS, which Kubernetes requires"),
        text("jwt_principal_claim", "CLAIM", "sub",
            "JWT claim that identifies a caller who matches a credential rule"),
        text("jwt_issuers_file", "FILE", "",
            "TOML file with an [[issuer]] table for each additional issuer; must be the same on every node"),
    ] },
    Group { heading: "Dashboard sign-in", keys: &[
        text("oidc_issuer", "URL", "",
            "OIDC provider for single sign-on to the dashboard"),
        text("oidc_client_id", "ID", "",
            "The dashboard's client ID at the OIDC provider"),
        text("oidc_client_secret_file", "FILE", "",
            "File with the OIDC client secret; omit it for a public client"),
        text("oidc_redirect_url", "URL,...", "",
            "OIDC redirect URL: the dashboard's URL followed by sign-in-callback [default: derived from the Host header]"),
        text("oidc_scopes", "SCOPE,...", "email,profile",
            "OAuth scopes to request in addition to openid; some providers need groups"),
        text("oidc_principal_claim", "CLAIM", "email",
            "OIDC claim that identifies a person in the audit log"),
        text("oidc_ca_file", "FILE", "",
            "CA certificates for connecting to the OIDC provider [default: the system's CAs]"),
        tuning("session_idle_ms", "MS", 1_000, |it| &mut it.http.access.session_idle,
            "Idle timeout of a dashboard session"),
        tuning("session_max_ms", "MS", 1_000, |it| &mut it.http.access.session_max,
            "Maximum lifetime of a dashboard session"),
    ] },
    Group { heading: "Fencing tokens", keys: &[
        text("token_floor", "N|auto", "",
            "Issue only fencing tokens above this number; auto is at least 2^40 above the highest token at any --fence-url"),
        text("fence_url", "URL,...", "",
            "Fenced PostgreSQL or Redis server whose highest fencing token is read at startup"),
        text("ca_file", "FILE", "",
            "CA certificates for connecting to --fence-url [default: the system's CAs]"),
    ] },
    Group { heading: "Logging and tracing", keys: &[
        number("log_queue_bytes", "BYTES", 4_096, |it| &mut it.log_queue_bytes,
            "Size of the buffer for log output; when it is full, lines are dropped and counted"),
        text("log_format", "text|json", "text",
            "Format of the log on standard error"),
        switch("log_requests",
            "Log every request with its trace ID, except health checks and metric scrapes"),
        text("otlp_url", "URL", "",
            "Send traces to this OTLP/HTTP collector, like http://localhost:4318; must be the same on every node"),
        text("otlp_headers", "NAME=VALUE,...", "",
            "HTTP headers to send to the OTLP collector, such as credentials"),
        text("trace_ratio", "SHARE", "1",
            "Fraction of requests to trace, from 0 to 1, among those without a traceparent header"),
    ] },
    Group { heading: "HTTP limits", keys: &[
        tuning("http_workers", "N", 0, |it| &mut it.http.workers,
            "Number of HTTP threads; 0 means one per core"),
        number("connections_max", "N", 0, |it| &mut it.http.connections_max,
            "Maximum number of open client connections; 0 means one per 64 KiB of the memory limit, up to 15000"),
        tuning("body_max_bytes", "BYTES", 1_024, |it| &mut it.http.body_max,
            "Maximum body size of a request for a single operation"),
        tuning("bulk_body_max_bytes", "BYTES", 1_024, |it| &mut it.http.bulk_body_max,
            "Maximum body size of a batch request"),
        tuning("head_max_bytes", "BYTES", 1_024, |it| &mut it.http.head_max,
            "Maximum size of the request line and headers, at most 131072"),
        tuning("body_timeout_ms", "MS", 1, |it| &mut it.http.body_timeout,
            "Timeout for receiving a request body"),
        number("idle_timeout_ms", "MS", 1, |it| &mut it.http.idle_timeout,
            "Idle timeout of a client connection"),
        number("write_timeout_ms", "MS", 1, |it| &mut it.http.write_timeout,
            "Timeout for a client that stalls while reading a response"),
        number("watch_streams_max", "N", 0, |it| &mut it.http.watch_streams_max,
            "Maximum number of open watch streams"),
        number("answers_max_bytes", "BYTES", 1_024, |it| &mut it.http.answers_max,
            "Maximum total size of responses that clients have not read yet; above it, reads are refused"),
    ] },
    Group { heading: "Admission control", keys: &[
        text("client_grants_max", "N", "",
            "Per-client limit on held plus queued locks, and also on leases; must be the same on every node [default: half of --grants-max and of --leases-max, at least 100]"),
        text("jobs_max", "N", "",
            "Limit on jobs with a period or an alert; as many other jobs are kept after their at-least time; must be the same on every node [default: 10000, or fewer with less than about 550 MiB of memory]"),
        text("memory_max_bytes", "BYTES", "",
            "Memory limit of this process, near which new acquires and leases are refused; at least 67108864, or 0 to never refuse [default: the cgroup's limit, for all its processes, or the machine's memory]"),
        tuning("team_reserve_percent", "N", 0, |it| &mut it.http.team_reserve_percent,
            "Percentage of each shared limit that is reserved in equal parts for teams (callers with the same scope); 0 disables these quotas; must be the same on every node"),
        number("propose_delay_max_ms", "MS", 1, |it| &mut it.node.queue.delay_max,
            "Refuse new acquires when their estimated wait for the Raft log is longer than this"),
        number("propose_queue_max", "N", 1, |it| &mut it.node.queue.queue_max,
            "Maximum number of acquires waiting to be written to the Raft log"),
        tuning("batch_max", "N", 1, |it| &mut it.node.queue.batch_max,
            "Maximum number of commands in one Raft log entry; the entries that are not yet applied never have more than 50000 together"),
        number("batches_in_flight_max", "N", 1, |it| &mut it.node.queue.in_flight_max,
            "Maximum number of Raft log entries that are proposed but not yet applied; the leader uses as many as network latency requires"),
    ] },
    Group { heading: "Policies", keys: &[
        switch("large_policies",
            "Allow Wasm policies of up to 32 MiB, which JavaScript and Python policies need; must be the same on every node"),
        text("policy_cache_dir", "DIR", "",
            "Directory for the compiled code of large policies, so that a restart need not compile them [default: $CACHE_DIRECTORY, or else leasehold in $XDG_CACHE_HOME or ~/.cache]"),
        number("policy_cache_max_bytes", "BYTES", 0, |it| &mut it.http.policy_cache_max_bytes,
            "Disk space for compiled policies; above it, the least recently used is deleted; 0 keeps none"),
        number("policy_recording_max", "N", 0, |it| &mut it.http.policy_recording_max,
            "Number of recent requests that the leader records in memory for back-testing policies"),
        text("policy_redact", "WHAT,...", "none",
            "Fields to omit from requests recorded for back-tests: client, principal, metadata, or metadata.KEY"),
    ] },
    Group { heading: "Storage and history", keys: &[
        number("cache_bytes", "BYTES", 0, |it| &mut it.node.cache_bytes,
            "Memory for caches; 0 means 1/16 of the memory limit, up to 44 MiB"),
        number("reserve_bytes", "BYTES", 0, |it| &mut it.node.reserve_bytes,
            "Disk space reserved so that locks can still be released and expire on a full disk; allow for at least two seconds of writes"),
        number("snapshot_log_bytes", "BYTES", 1 << 20, |it| &mut it.node.snapshot_log_bytes,
            "Take a snapshot after this many bytes of Raft log, at least 1048576; a large state makes snapshots less frequent"),
        number("events_max", "N", 1, |it| &mut it.node.events_max,
            "Number of events to keep so that watchers can resume"),
        number("audit_max", "N", 1, |it| &mut it.node.audit_max,
            "Number of audit records to keep"),
        text("history_max_bytes", "BYTES", "",
            "Disk space for ended grants and events; above it, the oldest are deleted early [default: a quarter of the volume, after subtracting the reserve]"),
        number("journal_max_bytes", "BYTES", 8 << 20, |it| &mut it.node.journal_max_bytes,
            "Disk space for the dashboard's week of statistics and events, at least 8388608; above it, the oldest lose resolution"),
        number("history_max", "N", 1, |it| &mut it.node.limits.history_max,
            "Number of ended grants to keep; change it later with `leasehold retention set` (bootstrap only)"),
        number("history_ms", "MS", 1_000, |it| &mut it.node.limits.history_ms,
            "Age limit of ended grants, where the default stands for no age limit; change it later with `leasehold retention set` (bootstrap only)"),
    ] },
    Group { heading: "Lock limits", keys: &[
        number("ttl_min_ms", "MS", 100, |it| &mut it.node.limits.ttl_min_ms,
            "Minimum TTL; with peers it must cover two leader elections, which is 1600 on lan and 6000 on wan (bootstrap only)"),
        number("ttl_max_ms", "MS", 100, |it| &mut it.node.limits.ttl_max_ms,
            "Maximum TTL (bootstrap only)"),
        number("queue_max", "N", 0, |it| &mut it.node.limits.queue_max,
            "Maximum number of waiters per lock (bootstrap only)"),
        number("client_waiters_max", "N", 0, |it| &mut it.node.limits.client_tickets_max,
            "Maximum number of waiting requests per client (bootstrap only)"),
        number("waiters_max", "N", 0, |it| &mut it.node.limits.tickets_max,
            "Maximum number of waiting requests in the cluster (bootstrap only)"),
        number("grants_max", "N", 1, |it| &mut it.node.limits.grants_max,
            "Maximum number of held plus queued locks in the cluster (bootstrap only)"),
        number("leases_max", "N", 1, |it| &mut it.node.limits.leases_max,
            "Maximum number of leases in the cluster (bootstrap only)"),
        number("lease_grants_max", "N", 1, |it| &mut it.node.limits.lease_items_max,
            "Maximum number of held plus queued locks per lease (bootstrap only)"),
        number("metadata_max_bytes", "BYTES", 0, |it| &mut it.node.limits.metadata_bytes_max,
            "Maximum total size of the metadata that clients attach (bootstrap only)"),
        tuning("client_remembered_max", "N", 1, |it| &mut it.node.limits.client_ended_max,
            "Number of finished requests per client whose IDs are kept, besides the cluster's newest (bootstrap only)"),
        number("remembered_max", "N", 1, |it| &mut it.node.limits.ended_max,
            "Number of finished requests in the cluster whose IDs are kept to detect retries (bootstrap only)"),
        number("remember_ms", "MS", 1_000, |it| &mut it.node.limits.remember_ms,
            "Time that the ID of a finished request is kept to detect retries (bootstrap only)"),
        number("claim_window_ms", "MS", 0, |it| &mut it.node.limits.claim_window_ms,
            "Time that a disconnected waiter keeps its place in the queue (bootstrap only)"),
        tuning("end_piece_max", "N", 1, |it| &mut it.node.limits.piece_max,
            "Maximum number of locks released in one step when a lease ends (bootstrap only)"),
        tuning("deadlock_walk_max", "N", 0, |it| &mut it.node.limits.walk_max,
            "Maximum number of wait-for edges that one deadlock check follows (bootstrap only)"),
        tuning("overtaken_max", "N", 1, |it| &mut it.node.limits.overtaken_max,
            "Number of times that a waiter can be overtaken before its priority is raised (bootstrap only)"),
    ] },
];
