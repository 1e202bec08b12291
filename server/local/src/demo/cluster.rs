//! The demo's cluster: three `leasehold serve` processes on loopback, which the demo can start,
//! kill and make the leader.

use super::cleanup::{Process, Workspace};
use super::port::Port;
use super::{Failure, POLL_EVERY, TIMEOUT};
use leasehold_client::Client;
use leasehold_wire::api::TransferLeadership;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The node that listens at `--listen`. The demo never kills it, so every printed link to the
/// dashboard keeps working.
pub(super) const DASHBOARD_NODE: u64 = 1;
const NODES: [u64; 3] = [1, 2, 3];

/// Flags for every node. The limits keep three nodes small on one machine, however long they run.
/// `--token-jump=off` keeps fencing tokens from leaping ahead, so they are small and easy to read.
const FLAGS: [&str; 7] = [
    "--cluster-name=demo",
    "--token-jump=off",
    "--http-workers=2",
    "--cache-bytes=16777216",
    "--reserve-bytes=4194304",
    "--history-max=100000",
    "--events-max=100000",
];

/// The timeout of a readiness probe. It is short, so that the demo soon notices a node that has
/// exited instead of retrying.
const PROBE_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Cluster {
    // Fields are dropped in order: the nodes end before their directory is removed.
    processes: BTreeMap<u64, Process>,
    http_ports: BTreeMap<u64, Port>,
    peer_ports: BTreeMap<u64, Port>,
    workspace: Workspace,
}

impl Cluster {
    pub(super) fn start(listen: SocketAddr) -> Result<Self, Failure> {
        let dashboard = Port::reserve(listen).map_err(|error| {
            format!("cannot listen on {listen}: {error}; --listen 127.0.0.1:0 takes a free port")
        })?;
        let mut http_ports = BTreeMap::from([(DASHBOARD_NODE, dashboard)]);
        let mut peer_ports = BTreeMap::new();
        for id in NODES {
            peer_ports.insert(id, Port::any()?);
            if id != DASHBOARD_NODE {
                http_ports.insert(id, Port::any()?);
            }
        }
        let workspace = Workspace::create()?;
        let mut cluster = Self { processes: BTreeMap::new(), http_ports, peer_ports, workspace };
        for id in NODES {
            cluster.start_node(id)?;
        }
        Ok(cluster)
    }

    pub(super) fn directory(&self) -> &Path {
        self.workspace.path()
    }

    pub(super) fn url(&self, id: u64) -> String {
        format!("http://{}", self.http_ports[&id].address)
    }

    /// A client of all nodes, which fails over as that of an application does.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let urls = NODES.map(|id| self.url(id));
        Ok(Client::builder().servers(urls).budget(TIMEOUT).build()?)
    }

    /// A client that talks only to the node `id`. The scenes use it for the node that is never
    /// killed, because a node keeps the count of its refusals in memory, and the dashboard should
    /// still show them later.
    pub(super) fn client_of(&self, id: u64) -> Result<Client, Failure> {
        Ok(Client::builder().server(self.url(id)).budget(TIMEOUT).build()?)
    }

    /// Starts a node, on its earlier data if it has some.
    pub(super) fn start_node(&mut self, id: u64) -> Result<(), Failure> {
        let peers = NODES.map(|peer| format!("{peer}={}", self.peer_ports[&peer].address));
        let mut flags = Vec::from(FLAGS.map(str::to_owned));
        flags.push(format!("--node-id={id}"));
        flags.push(format!("--listen={}", self.http_ports[&id].address));
        flags.push(format!("--peers={}", peers.join(",")));
        let data_dir = self.directory().join(format!("node-{id}"));
        let log = File::create(self.log_path(id))?;
        let process = self.workspace.serve(&data_dir, &flags, log)?;
        self.processes.insert(id, process);
        Ok(())
    }

    pub(super) fn process_id(&self, id: u64) -> Option<u32> {
        self.processes.get(&id).map(Process::id)
    }

    /// Kills a node with SIGKILL, and returns the id that its process had.
    pub(super) fn kill(&mut self, id: u64) -> Result<u32, Failure> {
        let process = self.processes.remove(&id);
        let mut process =
            process.ok_or_else(|| format!("node {id} is not a running node of the demo"))?;
        process.kill()?;
        Ok(process.id())
    }

    /// Waits until every node serves.
    pub(super) async fn ready(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        for id in NODES {
            let probe = self.client_of(id)?.with_budget(PROBE_WITHIN);
            while let Err(error) = probe.health().await {
                if let Some(ended) = self.take_ended()? {
                    return Err(ended.into());
                }
                if began.elapsed() > TIMEOUT {
                    return Err(format!("node {id} is not ready: {error}").into());
                }
                sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }

    /// Makes a node the leader. A transfer is refused while its target lags, so it is repeated.
    pub(super) async fn elect(&self, id: u64) -> Result<(), Failure> {
        let operator = self.client_of(DASHBOARD_NODE)?;
        let request = TransferLeadership { to: Some(id), reason: Some("The demo's story".into()) };
        let began = Instant::now();
        while self.leader().await? != id {
            let transferred = operator.transfer_leadership(&request).await;
            if began.elapsed() > TIMEOUT {
                transferred?;
                return Err(format!(
                    "node {id} did not become the leader in time, despite repeated leadership \
                     transfers"
                )
                .into());
            }
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Waits until a node leads, and returns its id.
    pub(super) async fn leader(&self) -> Result<u64, Failure> {
        let operator = self.client_of(DASHBOARD_NODE)?;
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            if let Some(leader) = operator.cluster().await?.leader {
                return Ok(leader);
            }
            sleep(POLL_EVERY).await;
        }
        Err("the nodes did not elect a leader".into())
    }

    /// If a node has exited although the demo did not kill it, forgets its process and returns a
    /// message about it. Each exit is reported once.
    pub(super) fn take_ended(&mut self) -> Result<Option<String>, Failure> {
        for id in NODES {
            let Some(process) = self.processes.get_mut(&id) else { continue };
            let Some(status) = process.exit_status()? else { continue };
            self.processes.remove(&id);
            // Quote the log's last line, because the log is deleted with the directory when the
            // demo ends.
            let log = fs::read_to_string(self.log_path(id)).unwrap_or_default();
            let last = log.lines().next_back().unwrap_or("(nothing)");
            return Ok(Some(format!("node {id} has ended ({status}); it last logged: {last}")));
        }
        Ok(None)
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.directory().join(format!("node-{id}.log"))
    }
}
