//! What the texts mean.

use super::check::check;
use super::{Mistake, Origin, Raw};
use ipnet::IpNet;
use leasehold_core::Limits;
use leasehold_core::restore::FLOOR_MAX;
use leasehold_node::{NodeConfig, PeerConfig, QueueSettings, Timing};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// JSON has no larger number that every program reads exactly.
const NODE_ID_MAX: u64 = leasehold_wire::schema::EXACT_MAX;

/// What `serve` needs to know.
#[derive(Debug, Clone)]
pub struct Settings {
    /// For the node.
    pub node: NodeConfig,
    /// For the listeners.
    pub http: leasehold_http::Settings,
    /// The address for clients is that of the first listener, once its port is known.
    pub http_as_bound: bool,
    /// Running nodes that are asked to take this one in, by their base addresses.
    pub join: Vec<String>,
    /// Log lines as JSON.
    pub json_log: bool,
    /// How long a stop waits for answers.
    pub drain: Duration,
    /// Bytes of log lines that may wait for their reader.
    pub log_queue_bytes: usize,
    /// Above which token to grant.
    pub token_floor: Option<Floor>,
    /// Stores that are asked for their highest token.
    pub fence_urls: Vec<String>,
    /// The authorities that vouch for them.
    pub fence_ca_file: Option<PathBuf>,
}

/// A token floor as it was typed.
#[derive(Debug, Clone, Copy)]
pub enum Floor {
    /// This token.
    At(u64),
    /// Well above what the stores have seen.
    Auto,
}

/// All values, or all mistakes together with those that are known already.
pub(super) fn resolve(raw: &Raw, mistakes: Vec<Mistake>) -> Result<Settings, Vec<Mistake>> {
    let mut read = Reader { raw, mistakes };
    for (name, (text, _)) in &raw.values {
        if let Err(why) = check(name, text) {
            read.wrong(name, &why);
        }
    }
    let settings = read.settings();
    if read.mistakes.is_empty() { Ok(settings) } else { Err(read.mistakes) }
}

struct Reader<'a> {
    raw: &'a Raw,
    mistakes: Vec<Mistake>,
}

impl Reader<'_> {
    fn settings(&mut self) -> Settings {
        let id = self.at_least(1, "node_id");
        if id > NODE_ID_MAX {
            self.wrong("node_id", &format!("{id} is above {NODE_ID_MAX}, where programs round"));
        }
        let mut node = NodeConfig::new(id, PathBuf::from(&self.raw.values["data_dir"].0));
        node.limits = self.limits();
        node.commit = option_env!("BUILD_COMMIT").unwrap_or_default().to_owned();
        node.http = self.advertised_http();
        node.peers = self.peers(node.id);
        if node.peers.is_none() && !self.text("advertise_peer").is_empty() {
            self.wrong("advertise_peer", "nothing listens there: it needs peer_listen or peers");
        }
        let join = self.join(node.peers.as_ref());
        node.queue = QueueSettings {
            queue_max: self.at_least(1, "propose_queue_max"),
            batch_max: self.at_least(1, "batch_max"),
            in_flight_max: self.at_least(1, "batches_in_flight_max"),
        };
        node.timing = self.timing();
        self.check_ttl_min(&mut node);
        node.reserve_bytes = self.at_least(0, "reserve_bytes");
        node.snapshot_log_bytes = self.at_least(1 << 20, "snapshot_log_bytes");
        node.digest_every = self.at_least(0, "digest_every");
        node.client_grants_max = (!self.text("client_grants_max").is_empty())
            .then(|| self.at_least(1, "client_grants_max"));
        node.events_max = self.at_least(1, "events_max");
        node.audit_max = self.at_least(1, "audit_max");
        let json_log = match self.text("log_format").as_str() {
            "text" => false,
            "json" => true,
            other => {
                self.wrong("log_format", &format!("{other:?} is neither `text` nor `json`"));
                false
            }
        };
        let drain = Duration::from_millis(self.at_least(0, "drain_ms"));
        let http_as_bound = self.text("advertise_http").is_empty();
        Settings {
            node,
            http: self.http(),
            http_as_bound,
            join,
            json_log,
            drain,
            log_queue_bytes: self.at_least(4_096, "log_queue_bytes"),
            token_floor: self.token_floor(),
            fence_urls: self.fence_urls(),
            fence_ca_file: Some(self.text("ca_file"))
                .filter(|file| !file.is_empty())
                .map(PathBuf::from),
        }
    }

    fn token_floor(&mut self) -> Option<Floor> {
        let text = self.text("token_floor");
        let what = match (text.trim(), text.trim().parse()) {
            ("", _) => return None,
            ("auto", _) if !self.list("fence_url").is_empty() => return Some(Floor::Auto),
            (_, Ok(floor @ 0..=FLOOR_MAX)) => return Some(Floor::At(floor)),
            ("auto", _) => {
                "auto asks the storage: name it with --fence-url, or give a number".to_owned()
            }
            _ => format!("{text:?} is neither auto nor a whole number up to {FLOOR_MAX}"),
        };
        self.wrong("token_floor", &what);
        None
    }

    /// A comma may also stand inside an address, between its hosts or in its password.
    fn fence_urls(&mut self) -> Vec<String> {
        let parts = self.list("fence_url");
        let urls: Vec<String> =
            parts.chunk_by(|_, next| !next.contains("://")).map(|url| url.join(",")).collect();
        let schemes = ["postgres://", "postgresql://", "redis://", "rediss://"];
        if !urls.iter().all(|url| schemes.iter().any(|scheme| url.starts_with(scheme))) {
            self.wrong("fence_url", &format!("each starts with one of {}", schemes.join(" ")));
        }
        if urls.is_empty() && !self.text("ca_file").is_empty() {
            self.wrong("ca_file", "it is for fence_url, and there is none");
        }
        urls
    }

    fn trusted_proxies(&mut self) -> Vec<IpNet> {
        let mut networks = Vec::new();
        for item in self.list("trusted_proxies") {
            match item.parse().or_else(|_| item.parse::<IpAddr>().map(IpNet::from)) {
                Ok(network) => networks.push(network),
                Err(_) => self.wrong(
                    "trusted_proxies",
                    &format!("{item:?} is not like 10.0.0.7 or 10.0.0.0/8"),
                ),
            }
        }
        networks
    }

    fn timing(&mut self) -> Timing {
        match self.text("raft_profile").as_str() {
            "lan" => Timing::LAN,
            "wan" => Timing::WAN,
            other => {
                self.wrong("raft_profile", &format!("{other:?} is neither `lan` nor `wan`"));
                Timing::LAN
            }
        }
    }

    /// In a cluster no TTL is shorter than two elections: a change of leader would end it.
    fn check_ttl_min(&mut self, node: &mut NodeConfig) {
        if node.peers.is_none() {
            return;
        }
        let least = node.timing.ttl_min_ms();
        if node.limits.ttl_min_ms >= least {
            return;
        }
        if self.is_default("ttl_min_ms") {
            node.limits.ttl_min_ms = least;
        } else {
            let what = format!("{} is below {least}, twice an election", node.limits.ttl_min_ms);
            self.wrong("ttl_min_ms", &what);
        }
    }

    fn is_default(&self, name: &'static str) -> bool {
        matches!(self.raw.values.get(name), Some((_, Origin::Default)))
    }

    fn advertised_http(&self) -> String {
        let given = self.text("advertise_http");
        if given.is_empty() {
            self.list("listen").into_iter().next().unwrap_or_default()
        } else {
            given
        }
    }

    fn peers(&mut self, id: u64) -> Option<PeerConfig> {
        let founders = self.founders();
        let ours = founders.get(&id).cloned();
        if !founders.is_empty() && ours.is_none() {
            self.wrong("peers", &format!("node {id}, which this is, is not among them"));
        }
        let listen = self.list("peer_listen").into_iter().next().or_else(|| ours.clone())?;
        if listen.parse::<SocketAddr>().is_err() && ours.as_ref() != Some(&listen) {
            self.wrong("peer_listen", &format!("{listen:?} is not an address like 127.0.0.1:7071"));
        }
        let given = self.text("advertise_peer");
        let advertise =
            if given.is_empty() { ours.unwrap_or_else(|| listen.clone()) } else { given };
        self.check_advertised(&advertise);
        Some(PeerConfig { listen, advertise, founders })
    }

    /// Others are told of it: an address that only this machine understands leads them astray.
    fn check_advertised(&mut self, advertise: &str) {
        let Ok(address) = advertise.parse::<SocketAddr>() else { return };
        if address.ip().is_unspecified() || address.port() == 0 {
            let what = format!("{advertise} is no address at which others reach this node");
            self.wrong("advertise_peer", &what);
        }
    }

    /// Whom to ask for a place in a running cluster.
    fn join(&mut self, peers: Option<&PeerConfig>) -> Vec<String> {
        let urls = self.list("join");
        if urls.is_empty() {
            return urls;
        }
        match peers {
            None => self.wrong("join", "others have to reach this node: it needs peer_listen"),
            Some(peers) if !peers.founders.is_empty() => {
                self.wrong("join", "a node joins a cluster or founds one with its peers, not both");
            }
            Some(_) => {}
        }
        urls
    }

    fn founders(&mut self) -> BTreeMap<u64, String> {
        let mut founders = BTreeMap::new();
        for item in self.list("peers") {
            let parts = item.split_once('=').map(|(id, at)| (id.trim().parse(), at.trim()));
            match parts {
                Some((Ok(id @ 1..=NODE_ID_MAX), address)) => {
                    if founders.values().any(|known| known == address) {
                        self.wrong("peers", &format!("{address} is the address of two nodes"));
                    }
                    if founders.insert(id, address.to_owned()).is_some() {
                        self.wrong("peers", &format!("node {id} stands there twice"));
                    }
                }
                _ => self.wrong("peers", &format!("{item:?} is not like 1=10.0.0.1:7071")),
            }
        }
        founders
    }

    fn http(&mut self) -> leasehold_http::Settings {
        let default = leasehold_http::Settings::default();
        let workers: usize = self.at_least(0, "http_workers");
        if self.list("listen").is_empty() {
            self.wrong("listen", "there is no address in it");
        }
        let listen = self.addresses("listen");
        let ops_listen = self.addresses("ops_listen").into_iter().next();
        if let Some(ops) = ops_listen.filter(|ops| ops.port() != 0 && listen.contains(ops)) {
            self.wrong("ops_listen", &format!("the API listens at {ops}: choose another port"));
        }
        leasehold_http::Settings {
            listen,
            ops_listen,
            hosts: self.list("hosts"),
            trusted_proxies: self.trusted_proxies(),
            workers: if workers > 0 { workers } else { default.workers },
            connections_max: self.at_least(1, "connections_max"),
            body_max: self.at_least(1_024, "body_max_bytes"),
            bulk_body_max: self.at_least(1_024, "bulk_body_max_bytes"),
            head_max: self.at_least(1_024, "head_max_bytes"),
            body_timeout: Duration::from_millis(self.at_least(1, "body_timeout_ms")),
            idle_timeout: Duration::from_millis(self.at_least(1, "idle_timeout_ms")),
            write_timeout: Duration::from_millis(self.at_least(1, "write_timeout_ms")),
            answers_max: self.at_least(1_024, "answers_max_bytes"),
            watch_streams_max: self.at_least(0, "watch_streams_max"),
            ..default
        }
    }

    fn limits(&mut self) -> Limits {
        let limits = Limits {
            ttl_min_ms: self.at_least(100, "ttl_min_ms"),
            ttl_max_ms: self.at_least(100, "ttl_max_ms"),
            queue_max: self.at_least(0, "queue_max"),
            client_tickets_max: self.at_least(0, "client_waiters_max"),
            tickets_max: self.at_least(0, "waiters_max"),
            grants_max: self.at_least(1, "grants_max"),
            leases_max: self.at_least(1, "leases_max"),
            lease_items_max: self.at_least(1, "lease_grants_max"),
            metadata_bytes_max: self.at_least(0, "metadata_max_bytes"),
            client_ended_max: self.at_least(1, "client_remembered_max"),
            ended_max: self.at_least(1, "remembered_max"),
            remember_ms: self.at_least(1_000, "remember_ms"),
            claim_window_ms: self.at_least(0, "claim_window_ms"),
            piece_max: self.at_least(1, "end_piece_max"),
            walk_max: self.at_least(0, "deadlock_walk_max"),
            overtaken_max: self.at_least(1, "overtaken_max"),
            history_max: self.at_least(1, "history_max"),
            history_ms: self.at_least(1_000, "history_ms"),
        };
        if limits.ttl_min_ms > limits.ttl_max_ms {
            self.wrong("ttl_min_ms", "it is above ttl_max_ms");
        }
        limits
    }

    fn text(&self, name: &'static str) -> String {
        self.raw.values.get(name).map(|(value, _)| value.trim().to_owned()).unwrap_or_default()
    }

    fn at_least<T: FromStr + PartialOrd + Default + fmt::Display>(
        &mut self,
        min: T,
        name: &'static str,
    ) -> T {
        let text = self.text(name);
        match text.trim().parse::<T>() {
            Ok(value) if value >= min => value,
            Ok(_) => {
                self.wrong(name, &format!("{text} is below {min}"));
                T::default()
            }
            Err(_) => {
                self.wrong(name, &format!("{text:?} is not a whole number from {min} on"));
                T::default()
            }
        }
    }

    fn list(&self, name: &'static str) -> Vec<String> {
        let text = self.text(name);
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    fn addresses(&mut self, name: &'static str) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        for item in self.list(name) {
            match item.parse() {
                Ok(address) => addresses.push(address),
                Err(_) => self.wrong(
                    name,
                    &format!("{item:?} is not an address like 127.0.0.1:7070 or [::1]:7070"),
                ),
            }
        }
        addresses
    }

    fn wrong(&mut self, name: &'static str, what: &str) {
        let origin =
            self.raw.values.get(name).map_or(Origin::Default, |(_, origin)| origin.clone());
        self.mistakes.push(Mistake(format!("{name} ({origin}): {what}")));
    }
}
