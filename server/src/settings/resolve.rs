//! Parses the texts of the settings of `serve` into a `Settings`, and checks the values against
//! each other.
//!
//! A `Reader` does not stop at a mistake. It records the mistake and continues with a stand-in
//! value, so that the operator sees all mistakes at once. The settings are used only if there were
//! none.

use super::Raw;
use super::check::check;
use super::keys::{self, Kind, Number};
use super::memory::{LIMIT_BYTES_MIN, MemoryLimit, connections_within};
use crate::otlp::{self, Collector};
use ipnet::IpNet;
use leasehold_core::restore::FLOOR_MAX;
use leasehold_node::{MemoryMeter, NodeConfig, PeerConfig, Timing, TokenJump};
use leasehold_policy_host::Redaction;
use leasehold_policy_host::sandbox::Cache;
use leasehold_process::settings::Origin;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The highest node id. Programs that read JSON numbers as floats would round a larger one.
const NODE_ID_MAX: u64 = leasehold_wire::api::schema::EXACT_MAX;

const CACHE_BYTES_MIN: usize = 4 << 20;

/// The parsed and checked settings of `serve`.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) node: NodeConfig,
    pub(crate) http: leasehold_http::Settings,
    /// Whether `advertise_http` is not set. The node then advertises the address of its first
    /// listener, whose port may be known only after binding.
    pub(crate) http_as_bound: bool,
    pub(crate) json_log: bool,
    /// The OpenTelemetry collector to which traces are sent.
    pub(crate) collector: Option<Collector>,
    /// How long shutdown waits for requests in flight.
    pub(crate) drain: Duration,
    pub(crate) log_queue_bytes: usize,
    pub(crate) token_floor: Option<Floor>,
    pub(crate) fence_urls: Vec<String>,
    pub(crate) fence_ca_file: Option<PathBuf>,
    /// Warnings about settings that may be mistakes, but may also be intended.
    pub(crate) warnings: Vec<String>,
}

/// The value of `--token-floor`: a number that all new fencing tokens exceed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Floor {
    At(u64),
    /// Derive the floor from the highest token in the storage at `--fence-url`, with a large
    /// margin.
    Auto,
}

impl Settings {
    /// The defaults of the numeric settings, most of which the node and the HTTP server define. A
    /// zero that is set here means that the value is derived from the machine's memory or cores.
    pub(super) fn defaults() -> Self {
        Self {
            node: NodeConfig { cache_bytes: 0, ..NodeConfig::new(1, PathBuf::new()) },
            http: leasehold_http::Settings { workers: 0, connections_max: 0, ..Default::default() },
            http_as_bound: true,
            json_log: false,
            collector: None,
            drain: Duration::from_secs(10),
            log_queue_bytes: leasehold_process::log::QUEUE_BYTES,
            token_floor: None,
            fence_urls: Vec::new(),
            fence_ca_file: None,
            warnings: Vec::new(),
        }
    }

    /// The whole path of the data directory, for messages.
    pub(crate) fn absolute_dir(&self) -> PathBuf {
        std::path::absolute(&self.node.dir).unwrap_or_else(|_| self.node.dir.clone())
    }
}

impl Raw {
    /// Parses and checks every value. Returns all mistakes at once, each with its origin.
    pub(crate) fn resolve(&self) -> Result<Settings, Vec<String>> {
        let mut read = Reader { raw: self, mistakes: self.sources.mistakes.clone() };
        let mut settings = Settings::defaults();
        for key in keys::all() {
            read.check(key.name, check(key.name, &self.text(key.name)));
            if let Kind::Number { min, field } = key.kind {
                read.number(key.name, min, field(&mut settings));
            }
        }
        read.memory(&mut settings);
        read.node(&mut settings.node);
        read.http(&mut settings.http);
        settings.http_as_bound = read.text("advertise_http").is_empty();
        read.access(&mut settings);
        settings.json_log = read.either("log_format", ("text", false), ("json", true));
        settings.collector = read.collector();
        settings.token_floor = read.token_floor();
        settings.fence_urls = read.fence_urls();
        settings.fence_ca_file = read.path("ca_file");
        settings.warnings = read.empty_settings(&settings.node);
        let oldest = leasehold_core::Command::OLDEST_SERVED;
        if settings.node.command_version_max.is_some_and(|max| max < oldest) {
            settings.warnings.push(format!(
                "command_version_max is below {oldest}, so this node will not start on data that is \
                 held there: remove the setting from every node before you upgrade"
            ));
        }
        if read.mistakes.is_empty() { Ok(settings) } else { Err(read.mistakes) }
    }
}

/// Reads settings by name, and collects the mistakes that it finds.
pub(super) struct Reader<'a> {
    pub(super) raw: &'a Raw,
    mistakes: Vec<String>,
}

impl Reader<'_> {
    fn node(&mut self, node: &mut NodeConfig) {
        node.id = self.node_id();
        if node.limits.ttl_min_ms > node.limits.ttl_max_ms {
            self.wrong("ttl_min_ms", "the value must not be above ttl_max_ms");
        }
        node.dir = self.raw.text("data_dir").into();
        node.commit = option_env!("BUILD_COMMIT").unwrap_or_default().to_owned();
        let listen = self.list("listen").into_iter().next();
        node.http = self.optional("advertise_http").or(listen).unwrap_or_default();
        node.peers = self.peers(node.id);
        node.join = self.join(node);
        if node.peers.is_none() && !self.text("advertise_peer").is_empty() {
            self.wrong("advertise_peer", "this setting needs peer_listen or peers");
        }
        node.timing = self.either("raft_profile", ("lan", Timing::LAN), ("wan", Timing::WAN));
        node.token_jump = self.either("token_jump", ("on", TokenJump::On), ("off", TokenJump::Off));
        self.check_ttl_min(node);
        if self.optional("client_grants_max").is_some() {
            self.number("client_grants_max", 1, node.client_grants_max.insert(0));
        }
        if self.optional("jobs_max").is_some() {
            self.number("jobs_max", 1, node.jobs_max.insert(0));
        }
        if self.optional("history_max_bytes").is_some() {
            // A smaller number was probably meant in another unit, and would wipe the history.
            self.number("history_max_bytes", 1 << 20, node.history_max_bytes.insert(0));
        }
        if self.optional("command_version_max").is_some() {
            self.number("command_version_max", 1, node.command_version_max.insert(0));
        }
    }

    fn node_id(&mut self) -> u64 {
        let text = self.text("node_id");
        let what = match text.parse() {
            Ok(id @ 1..=NODE_ID_MAX) => return id,
            Ok(0) => "the node id must be at least 1".to_owned(),
            Ok(id) => {
                format!("{id} is above {NODE_ID_MAX}, the largest integer that is exact in JSON")
            }
            _ if text == "auto" => return NodeConfig::AUTO_ID,
            _ => format!("{text:?} is not a whole number of at least 1, or auto"),
        };
        self.wrong("node_id", &what);
        1
    }

    fn memory(&mut self, settings: &mut Settings) {
        let Settings { node, http, .. } = settings;
        node.memory = self.memory_limit().map(|it| Arc::new(it) as Arc<dyn MemoryMeter>);
        let limit = node.memory.as_ref().and_then(|meter| meter.limit());
        if http.connections_max == 0 {
            http.connections_max = connections_within(limit);
        }
        // `memory_max_bytes = 0` only turns off the refusals near the limit. The caches must still
        // fit into the real memory.
        let limit = limit.or_else(|| MemoryLimit::detect()?.limit());
        node.cache_bytes = self.cache_bytes(node.cache_bytes, limit);
    }

    fn memory_limit(&mut self) -> Option<MemoryLimit> {
        let Some(text) = self.optional("memory_max_bytes") else {
            return MemoryLimit::detect();
        };
        match text.parse::<u64>() {
            Ok(0) => None,
            Ok(bytes @ LIMIT_BYTES_MIN..) => Some(MemoryLimit::Given(bytes)),
            _ => {
                let what = format!(
                    "{text:?} is not a whole number of at least {LIMIT_BYTES_MIN}, or 0 to never refuse"
                );
                self.wrong("memory_max_bytes", &what);
                None
            }
        }
    }

    fn cache_bytes(&mut self, given: usize, limit: Option<u64>) -> usize {
        if given == 0 {
            let share = limit.map_or(usize::MAX, |limit| (limit / 16) as usize);
            return share.clamp(CACHE_BYTES_MIN, NodeConfig::CACHE_BYTES);
        }
        if given < CACHE_BYTES_MIN {
            self.wrong("cache_bytes", &format!("{given} is below {CACHE_BYTES_MIN}, the minimum"));
        }
        given
    }

    fn token_floor(&mut self) -> Option<Floor> {
        let text = self.text("token_floor");
        let what = match (text.trim(), text.trim().parse()) {
            ("", _) => return None,
            ("auto", _) if !self.list("fence_url").is_empty() => return Some(Floor::Auto),
            (_, Ok(floor @ 0..=FLOOR_MAX)) => return Some(Floor::At(floor)),
            ("auto", _) => {
                "auto reads the highest token from your storage: set --fence-url, or give a number"
                    .to_owned()
            }
            _ => format!("{text:?} is neither auto nor a whole number up to {FLOOR_MAX}"),
        };
        self.wrong("token_floor", &what);
        None
    }

    /// Splits the list of URLs. A comma may also occur inside a URL, between its hosts or in its
    /// password, so only a part with `://` begins a new URL.
    fn fence_urls(&mut self) -> Vec<String> {
        let parts = self.list("fence_url");
        let urls: Vec<String> =
            parts.chunk_by(|_, next| !next.contains("://")).map(|url| url.join(",")).collect();
        let schemes = ["postgres://", "postgresql://", "redis://", "rediss://"];
        if !urls.iter().all(|url| schemes.iter().any(|scheme| url.starts_with(scheme))) {
            let what = format!("each URL must start with one of {}", schemes.join(" "));
            self.wrong("fence_url", &what);
        }
        urls
    }

    fn collector(&mut self) -> Option<Collector> {
        let mut headers = hyper::HeaderMap::new();
        for (item, number) in self.list("otlp_headers").iter().zip(1..) {
            let added = otlp::parse_header(item)
                .and_then(|(name, value)| headers.try_append(name, value).ok());
            if added.is_none() {
                // The message does not quote the header, because it probably contains a secret.
                let rule = "NAME=VALUE, and not a reserved header (Content-* or Transfer-Encoding)";
                self.wrong("otlp_headers", &format!("header {number} must be {rule}"));
            }
        }
        let url = otlp::parse_url(&self.optional("otlp_url")?);
        Some(Collector { url: self.check("otlp_url", url)?, headers })
    }

    /// In a cluster, the shortest TTL must outlast two elections, or a change of leader could end a
    /// lease. A default that is too low is raised, and a given value that is too low is refused.
    fn check_ttl_min(&mut self, node: &mut NodeConfig) {
        if node.peers.is_none() {
            return;
        }
        let least = node.timing.ttl_min_ms();
        if node.limits.ttl_min_ms >= least {
            return;
        }
        if *self.raw.origin("ttl_min_ms") == Origin::Default {
            node.limits.ttl_min_ms = least;
        } else {
            let what = format!(
                "{} is below {least}, the time for two leader elections, which a lock's TTL must \
                 outlast",
                node.limits.ttl_min_ms
            );
            self.wrong("ttl_min_ms", &what);
        }
    }

    fn peers(&mut self, id: u64) -> Option<PeerConfig> {
        let initial_members = self.initial_members();
        let ours = initial_members.get(&id).cloned();
        if !initial_members.is_empty() && id == NodeConfig::AUTO_ID {
            let what = "with node_id auto, `peers` cannot be used: list the peer addresses in the \
                        `join` setting instead, without node ids";
            self.wrong("peers", what);
        } else if !initial_members.is_empty() && ours.is_none() {
            self.wrong("peers", &format!("the list does not include this node (node {id})"));
        }
        let listen = self.list("peer_listen").into_iter().next().or_else(|| ours.clone())?;
        if listen.parse::<SocketAddr>().is_err() && ours.as_ref() != Some(&listen) {
            self.wrong("peer_listen", &format!("{listen:?} is not an address like 127.0.0.1:7071"));
        }
        let advertise = self.optional("advertise_peer").or(ours).unwrap_or_else(|| listen.clone());
        self.check_advertised(&advertise);
        Some(PeerConfig { listen, advertise, initial_members })
    }

    /// Other nodes connect to the advertised address, so it cannot be a wildcard address or have
    /// port 0.
    fn check_advertised(&mut self, advertise: &str) {
        let Ok(address) = advertise.parse::<SocketAddr>() else { return };
        if address.ip().is_unspecified() || address.port() == 0 {
            let what = format!("{advertise} is not an address that other nodes can connect to");
            self.wrong("advertise_peer", &what);
        }
    }

    fn join(&mut self, node: &NodeConfig) -> Vec<String> {
        let urls = self.list("join");
        if node.has_auto_id() && (urls.is_empty() || urls.iter().any(|it| it.contains("://"))) {
            let what =
                "auto needs the peer address of every node in the `join` setting, and no URL";
            self.wrong("node_id", what);
        }
        let what = match &node.peers {
            _ if urls.is_empty() => return urls,
            Some(peers) if peers.initial_members.is_empty() => return urls,
            Some(_) => {
                "set either `join` (to join an existing cluster) or `peers` (to bootstrap a new \
                 cluster), not both"
            }
            None => {
                "a node that joins a cluster needs an address for peer traffic: set peer_listen"
            }
        };
        self.wrong("join", what);
        urls
    }

    fn initial_members(&mut self) -> BTreeMap<u64, String> {
        let mut initial_members = BTreeMap::<u64, String>::new();
        for (id, address) in self.items("peers", "ID=HOST:PORT, like 1=10.0.0.1:7071", parse_peer) {
            if initial_members.values().any(|known| *known == address) {
                self.wrong("peers", &format!("{address} is the address of two nodes"));
            }
            if initial_members.insert(id, address).is_some() {
                self.wrong("peers", &format!("node {id} is listed twice"));
            }
        }
        initial_members
    }

    fn http(&mut self, http: &mut leasehold_http::Settings) {
        if http.workers == 0 {
            http.workers = leasehold_http::Settings::default().workers;
        }
        if self.list("listen").is_empty() {
            self.wrong("listen", "at least one address is required");
        }
        let listen = self.addresses("listen");
        let ops_listen = self.addresses("ops_listen").into_iter().next();
        if let Some(ops) = ops_listen.filter(|ops| ops.port() != 0 && listen.contains(ops)) {
            let what = format!("the API already listens at {ops}: choose another port");
            self.wrong("ops_listen", &what);
        }
        (http.listen, http.ops_listen) = (listen, ops_listen);
        http.hosts = self.list("hosts");
        let form = "an IP address or CIDR range like 10.0.0.7 or 10.0.0.0/8";
        http.trusted_proxies = self.items("trusted_proxies", form, parse_network);
        http.large_policies = self.either("large_policies", ("false", false), ("true", true));
        http.policy_cache_dir = self.path("policy_cache_dir").or_else(Cache::usual_dir);
        http.log_requests = self.either("log_requests", ("false", false), ("true", true));
        let ratio = self.text("trace_ratio");
        match ratio.parse() {
            Ok(ratio @ 0.0..=1.0) => http.trace_ratio = ratio,
            _ => self
                .wrong("trace_ratio", &format!("{ratio:?} is not a number from 0 to 1, like 0.01")),
        }
        let redact = self.text("policy_redact").parse::<Redaction>();
        http.policy_redact = self.check("policy_redact", redact).unwrap_or_default();
    }

    pub(super) fn text(&self, name: &str) -> String {
        self.raw.text(name).trim().to_owned()
    }

    pub(super) fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    /// Reads a setting that has two possible words, and returns the value that is paired with the
    /// given word.
    pub(super) fn either<T>(&mut self, name: &str, first: (&str, T), second: (&str, T)) -> T {
        let text = self.text(name);
        if text != first.0 && text != second.0 {
            self.wrong(name, &format!("{text:?} is neither `{}` nor `{}`", first.0, second.0));
        }
        if text == second.0 { second.1 } else { first.1 }
    }

    fn number(&mut self, name: &str, min: u64, field: &mut dyn Number) {
        let text = self.text(name);
        let or_time = if name.ends_with("_ms") { ", or a time like 30s" } else { "" };
        match text.parse().ok().and_then(|value| field.set(value)) {
            Some(()) if field.get() >= min => {}
            Some(()) => self.wrong(name, &format!("{text} is below {min}, the minimum")),
            None => self
                .wrong(name, &format!("{text:?} is not a whole number of at least {min}{or_time}")),
        }
    }

    pub(super) fn list(&self, name: &'static str) -> Vec<String> {
        let text = self.text(name);
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// Parses each item of a list. `form` says what an item must be.
    fn items<T>(&mut self, name: &'static str, form: &str, parse: fn(&str) -> Option<T>) -> Vec<T> {
        let mut items = Vec::new();
        for text in self.list(name) {
            match parse(&text) {
                Some(item) => items.push(item),
                None => self.wrong(name, &format!("{text:?} is not {form}")),
            }
        }
        items
    }

    fn addresses(&mut self, name: &'static str) -> Vec<SocketAddr> {
        self.items(name, "an address like 127.0.0.1:7070 or [::1]:7070", |text| text.parse().ok())
    }

    /// Records a mistake in the setting `name`, together with the origin of its value.
    pub(super) fn wrong(&mut self, name: &str, what: &str) {
        self.mistakes.push(format!("{}: {what}", self.raw.origin(name).naming(name)));
    }
}

fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

fn parse_peer(text: &str) -> Option<(u64, String)> {
    let (id, address) = text.split_once('=')?;
    let id: u64 = id.trim().parse().ok()?;
    (1..=NODE_ID_MAX).contains(&id).then(|| (id, address.trim().to_owned()))
}
