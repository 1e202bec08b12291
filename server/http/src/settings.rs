//! The settings of the HTTP layer.

use leasehold_access::AccessSettings;
use leasehold_policy_host::Redaction;
use leasehold_policy_host::sandbox::Cache;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Settings of the listeners. [`Settings::default`] needs no tuning.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where the API listens. Port 0 takes a free one.
    pub listen: Vec<SocketAddr>,
    /// A separate address for the health probes and the metrics.
    pub ops_listen: Option<SocketAddr>,
    /// The settings of authentication and TLS.
    pub access: AccessSettings,
    /// The number of HTTP worker threads.
    pub workers: usize,
    /// The maximum number of open connections. Further connections are refused.
    pub connections_max: usize,
    /// The maximum total size in bytes of the large responses that clients have not read yet.
    /// Beyond it, read requests with a large response are refused.
    pub answers_max: usize,
    /// Host names under which browsers reach this node, beside `localhost` and IP addresses.
    /// A request that may come from a browser is refused under any other name, because a name
    /// that an attacker owns can be made to point here (DNS rebinding).
    pub hosts: Vec<String>,
    /// Largest request head (URL and headers) in bytes. Actix also has fixed limits of 96 headers
    /// and 128 KiB.
    pub head_max: usize,
    /// Largest body of a single operation, in bytes.
    pub body_max: usize,
    /// Largest body of a batch or of a keep-alive of many leases, in bytes.
    pub bulk_body_max: usize,
    /// How long a body may take to arrive.
    pub body_timeout: Duration,
    /// How long the head of a request may take to arrive.
    pub head_timeout: Duration,
    /// How long a write to a client may be blocked.
    pub write_timeout: Duration,
    /// The longest wait of an acquire that came through a proxy, in milliseconds. The default
    /// leaves time to respond before the common proxy timeout of 60 s.
    pub proxied_wait_ms_max: u64,
    /// How long a thread may make no progress before `/livez` fails.
    pub stuck_after: Duration,
    /// The maximum number of open watch streams on this node.
    pub watch_streams_max: usize,
    /// The percentage of each shared limit, such as `connections_max`, that is split equally among
    /// the teams, so that no other team can take that part. A team is all callers whose credentials
    /// are limited to the same resources. 0 turns the quotas off.
    pub team_reserve_percent: u32,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    /// How long a stopping server keeps listening, so that load balancers see `/readyz` fail before
    /// connections are refused.
    pub linger: Duration,
    /// The proxies whose `X-Forwarded-For` header is trusted to name the client's address.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// Whether large policies, with a Wasm file of up to 32 MiB instead of 1 MiB, are accepted and
    /// run.
    pub large_policies: bool,
    /// Where the compiled code of large policies is kept.
    pub policy_cache_dir: Option<PathBuf>,
    /// The maximum size of the cache in `policy_cache_dir`. 0 turns the cache off.
    pub policy_cache_max_bytes: u64,
    /// How many recent requests are recorded for *back-tests*, which run a policy on past requests
    /// to show what it would have decided.
    pub policy_recording_max: usize,
    /// What is removed from the requests that are recorded for back-tests.
    pub policy_redact: Redaction,
    /// Whether every request is logged, except probes and scrapes.
    pub log_requests: bool,
    /// The share of requests without a `traceparent` that are sampled, if traces are on.
    pub trace_ratio: f64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            listen: vec![SocketAddr::from(([127, 0, 0, 1], 7070))],
            ops_listen: None,
            access: AccessSettings::default(),
            workers: std::thread::available_parallelism().map_or(2, NonZeroUsize::get),
            connections_max: 15_000,
            answers_max: 256 << 20,
            hosts: Vec::new(),
            head_max: 32 << 10,
            body_max: 32 << 10,
            bulk_body_max: 256 << 10,
            body_timeout: Duration::from_secs(5),
            head_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(30),
            proxied_wait_ms_max: 58_000,
            stuck_after: Duration::from_secs(10),
            watch_streams_max: 1_000,
            team_reserve_percent: 50,
            idle_timeout: Duration::from_secs(75),
            linger: Duration::from_millis(500),
            trusted_proxies: Vec::new(),
            large_policies: false,
            policy_cache_dir: None,
            policy_cache_max_bytes: Cache::MAX_BYTES,
            policy_recording_max: 10_000,
            policy_redact: Redaction::default(),
            log_requests: false,
            trace_ratio: 1.0,
        }
    }
}
