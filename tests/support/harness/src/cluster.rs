//! A cluster of real server processes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use crate::{AddressBook, Client, Network, Refused, Relays, Server, free_ports, json, within};

/// An election takes two seconds at most on an idle machine.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one leadership probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Nodes with ids from 1, running or down.
#[derive(Debug)]
pub struct Cluster {
    nodes: BTreeMap<u64, Server>,
    down: BTreeSet<u64>,
    binary: PathBuf,
    peers: String,
    book: AddressBook,
}

/// How to start a cluster.
#[derive(Debug, Clone, Default)]
pub struct Nodes {
    binary: PathBuf,
    flags: Vec<(String, String)>,
    environment: Vec<(u64, String, PathBuf)>,
    roots: BTreeMap<u64, PathBuf>,
    namespaces: BTreeMap<u64, Namespace>,
    root: Option<PathBuf>,
    dialled_at: BTreeMap<u64, String>,
    authority: Option<PathBuf>,
}

/// A node's addresses in a network namespace, and the command that enters it.
#[derive(Debug, Clone)]
struct Namespace {
    listen: String,
    peer: String,
    through: Vec<String>,
}

impl Nodes {
    /// Nodes run from `binary`.
    pub fn of(binary: impl Into<PathBuf>) -> Self {
        Self { binary: binary.into(), ..Self::default() }
    }

    /// Puts all data directories inside `root`.
    #[must_use]
    pub fn all_inside(mut self, root: &Path) -> Self {
        self.root = Some(root.to_owned());
        self
    }

    /// Sets a flag on every node.
    #[must_use]
    pub fn flag(mut self, name: &str, value: impl ToString) -> Self {
        self.flags.retain(|(known, _)| known != name);
        self.flags.push((name.to_owned(), value.to_string()));
        self
    }

    /// Serves TLS with the files of `leasehold generate certificates`.
    #[must_use]
    pub fn with_tls(self, dir: &Path) -> Self {
        Self { authority: Some(dir.join("ca.pem")), ..self }
            .flag("--tls-cert", dir.join("node.pem").display())
            .flag("--tls-key", dir.join("node.key").display())
    }

    /// Sets an environment variable on one node.
    #[must_use]
    pub fn with(mut self, id: u64, variable: &str, value: &Path) -> Self {
        self.environment.push((id, variable.to_owned(), value.to_owned()));
        self
    }

    /// Puts one node's data directory inside `root`.
    #[must_use]
    pub fn inside(mut self, id: u64, root: &Path) -> Self {
        self.roots.insert(id, root.to_owned());
        self
    }

    /// The peers reach each node through its relay.
    #[must_use]
    pub fn behind(mut self, relays: &Relays) -> Self {
        for (id, (outside, inside)) in (1..).zip(relays.addresses()) {
            self = self.dialled_at(id, outside.to_string(), inside);
        }
        self
    }

    /// The peers dial this node at `address`, and it listens at `own`.
    #[must_use]
    pub fn dialled_at(mut self, id: u64, address: String, own: SocketAddr) -> Self {
        self.dialled_at.insert(id, address);
        self.with(id, "LEASEHOLD_PEER_LISTEN", Path::new(&own.to_string()))
    }

    /// Runs the nodes in the namespaces of `network`.
    #[must_use]
    pub fn on(mut self, network: &Network) -> Self {
        for id in network.ids() {
            let (listen, peer) = (network.listen(id), network.peer(id));
            self.namespaces.insert(id, Namespace { listen, peer, through: network.inside(id) });
        }
        self
    }

    /// Starts `size` initial members and waits until one of them leads.
    #[track_caller]
    pub fn start(self, size: u64) -> Cluster {
        let peer = |(id, free): (u64, SocketAddr)| {
            let own = self.namespaces.get(&id).map_or(free.to_string(), |it| it.peer.clone());
            format!("{id}={}", self.dialled_at.get(&id).unwrap_or(&own))
        };
        let peers: Vec<String> = (1..=size).zip(free_ports(size)).map(peer).collect();
        let peers = peers.join(",");
        // In parallel, because each initial member waits for the others.
        let nodes: BTreeMap<u64, Server> = std::thread::scope(|scope| {
            let start = |id| {
                let builder = self.builder(id, id).flag("--peers", &peers);
                scope.spawn(move || builder.start())
            };
            let starting: Vec<_> = (1..=size).map(|id| (id, start(id))).collect();
            let joined = starting.into_iter().map(|(id, node)| (id, node.join()));
            joined.map(|(id, node)| (id, node.expect("every founder starts"))).collect()
        });
        let book = AddressBook::default();
        let cluster = Cluster { nodes, down: BTreeSet::new(), binary: self.binary, peers, book };
        cluster.note_addresses();
        cluster.leader();
        cluster
    }

    /// The node `id` on the machine of the initial member `place`: with its variables, disk and network.
    pub fn builder(&self, place: u64, id: u64) -> crate::Builder {
        let mut builder = Server::builder(&self.binary).flag("--node-id", id);
        builder.authority.clone_from(&self.authority);
        let flags = self.flags.iter();
        let builder = flags.fold(builder, |builder, (name, value)| builder.flag(name, value));
        let ours = self.environment.iter().filter(|(node, ..)| *node == place);
        let mut builder = ours.fold(builder, |builder, (_, name, value)| builder.env(name, value));
        if let Some(root) = self.roots.get(&place).or(self.root.as_ref()) {
            builder = builder.inside(root);
        }
        match self.namespaces.get(&place) {
            // The last release would refuse the flag, but only warns of the variable.
            Some(namespace) => builder
                .env("LEASEHOLD_INSECURE", Path::new("true"))
                .flag("--listen", &namespace.listen)
                .through(namespace.through.clone()),
            None => builder,
        }
    }
}

impl Cluster {
    /// The node with this id.
    #[track_caller]
    pub fn node(&self, id: u64) -> &Server {
        &self.nodes[&id]
    }

    /// The node with this id, to start or stop it.
    #[track_caller]
    pub fn node_mut(&mut self, id: u64) -> &mut Server {
        self.nodes.get_mut(&id).expect("the node is one of the cluster")
    }

    /// A new connection to a node.
    #[track_caller]
    pub fn client(&self, id: u64) -> Client {
        self.node(id).client()
    }

    /// The ids of the running nodes.
    pub fn up(&self) -> Vec<u64> {
        self.nodes.keys().copied().filter(|id| !self.down.contains(id)).collect()
    }

    /// The ids of all nodes, running or down.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// The ids of the running nodes except `id`.
    pub fn others(&self, id: u64) -> Vec<u64> {
        self.up().into_iter().filter(|other| *other != id).collect()
    }

    /// The HTTP addresses of the running nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.up().into_iter().map(|id| self.node(id).addr()).collect()
    }

    /// A live view of `addresses`. A restarted node has a new port.
    pub fn book(&self) -> AddressBook {
        self.book.clone()
    }

    /// Kills a node with SIGKILL.
    #[track_caller]
    pub fn kill9(&mut self, id: u64) {
        self.down.insert(id);
        // Before the kill, because another process may take the port.
        self.note_addresses();
        self.node_mut(id).kill9();
    }

    /// Stops a node with SIGTERM and waits for its exit.
    #[track_caller]
    pub fn stop(&mut self, id: u64, timeout: Duration) -> ExitStatus {
        self.node(id).begin_stop();
        self.ended(id, timeout)
    }

    /// Waits for a node to exit.
    #[track_caller]
    pub fn ended(&mut self, id: u64, timeout: Duration) -> ExitStatus {
        let status = self.node_mut(id).finish_stop(timeout);
        self.down.insert(id);
        self.note_addresses();
        status
    }

    /// Restarts a node on its data and waits until it is ready.
    #[track_caller]
    pub fn restart(&mut self, id: u64) {
        self.node_mut(id).restart();
        self.down.remove(&id);
        self.note_addresses();
    }

    /// Restarts a node and waits only until it listens.
    pub fn try_begin(&mut self, id: u64) -> Result<(), Refused> {
        self.node_mut(id).try_begin_restart()?;
        self.down.remove(&id);
        self.note_addresses();
        Ok(())
    }

    /// Restarts all stopped nodes in parallel, because readiness needs a quorum.
    #[track_caller]
    pub fn restart_all(&mut self) {
        let down = &self.down;
        std::thread::scope(|scope| {
            for (id, node) in &mut self.nodes {
                if down.contains(id) {
                    scope.spawn(move || node.restart());
                }
            }
        });
        self.down.clear();
        self.note_addresses();
    }

    /// A stopped cluster on copies of the data, whose `--peers` name new addresses.
    pub fn copy(&self) -> Self {
        let peers = self.nodes.keys().zip(free_ports(self.nodes.len() as u64));
        let peers = peers.map(|(id, at)| format!("{id}={at}")).collect::<Vec<_>>().join(",");
        let mut nodes: BTreeMap<_, _> =
            self.nodes.iter().map(|(id, it)| (*id, it.copy())).collect();
        nodes.values_mut().for_each(|node| node.set_flag("--peers", &peers));
        let (down, binary) = (nodes.keys().copied().collect(), self.binary.clone());
        Self { nodes, down, binary, peers, book: AddressBook::default() }
    }

    /// The `--peers` of the initial members.
    pub fn peers(&self) -> &str {
        &self.peers
    }

    /// Adds a running node.
    pub fn insert(&mut self, id: u64, new: Server) {
        self.nodes.insert(id, new);
        self.note_addresses();
    }

    /// Drops a node with its data, and kills it if it runs.
    #[track_caller]
    pub fn forget(&mut self, id: u64) {
        self.nodes.remove(&id).expect("the node is one of the cluster");
        self.down.remove(&id);
        self.note_addresses();
    }

    /// Waits until a running node reports that it leads, and returns its id.
    #[track_caller]
    pub fn leader(&self) -> u64 {
        self.leader_among(&self.up())
    }

    /// Like `leader`, but probes only these nodes.
    #[track_caller]
    pub fn leader_among(&self, ids: &[u64]) -> u64 {
        within(LEADER_TIMEOUT, "a node leads", || ids.iter().copied().find(|id| self.leads(*id)))
    }

    /// Transfers leadership to `to`, or to any other node.
    #[track_caller]
    pub fn hand_over(&self, to: Option<u64>) {
        let before = self.leader();
        let is_done = |leader| to.map_or(leader != before, |to| leader == to);
        let body = to.map_or_else(|| json!({}), |to| json!({ "to": to }));
        within(LEADER_TIMEOUT, "leadership is handed over", || {
            let leader = self.leader();
            if is_done(leader) {
                return Some(());
            }
            // The outcome may be unknown; the next probe decides.
            let client = self.node(leader).try_client();
            let _ = client.and_then(|mut to| to.try_post("/v1/cluster/transfer", &body));
            None
        });
    }

    /// An empty node whose `--peers` lists the initial members and itself.
    pub fn stranger(&self, id: u64) -> crate::Builder {
        let at = free_ports(1)[0];
        let peers = format!("{},{id}={at}", self.peers);
        Server::builder(&self.binary).flag("--node-id", id).flag("--peers", peers)
    }

    /// A running node that does not lead.
    #[track_caller]
    pub fn follower(&self) -> u64 {
        let leader = self.leader();
        self.up().into_iter().find(|id| *id != leader).expect("more than one node runs")
    }

    fn note_addresses(&self) {
        self.book.write(self.addresses());
    }

    /// Whether a running node reports that it leads.
    pub fn leads(&self, id: u64) -> bool {
        let client = self.node(id).try_client().and_then(|it| it.patient_for(PROBE_TIMEOUT));
        let answer = client.and_then(|mut client| client.try_call("GET", "/metrics", &[], b""));
        answer.is_ok_and(|answer| {
            String::from_utf8_lossy(&answer.body).contains("\nleasehold_leading 1\n")
        })
    }
}

/// Builds an `LD_PRELOAD` library that delays every sync as `$SLOW_SYNC_FILE` says.
pub fn slow_sync(dir: &Path) -> PathBuf {
    build_library(&dir.join("slow_sync"), include_str!("slow_sync.c"))
}

/// Builds an `LD_PRELOAD` library that resolves `ADDRESS.test`, unless `$DEAD_DNS_FILE` exists.
pub fn fake_dns(dir: &Path) -> PathBuf {
    build_library(&dir.join("fake_dns"), include_str!("fake_dns.c"))
}

fn build_library(stem: &Path, code: &str) -> PathBuf {
    let library = stem.with_extension("so");
    compile(code, &library, &["-shared", "-fPIC", "-ldl"]);
    library
}

pub(crate) fn compile(code: &str, output: &Path, options: &[&str]) {
    let source = output.with_extension("c");
    std::fs::write(&source, code).expect("the source can be written");
    let mut cc = std::process::Command::new("cc");
    cc.args(["-O1", "-Wall", "-o"]).arg(output).arg(&source).args(options);
    assert!(cc.status().is_ok_and(|status| status.success()), "the C compiler builds {source:?}");
}
