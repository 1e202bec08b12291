//! One node or three, whose disks and links can be slowed while they run.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_harness::{Client, Cluster, Nodes, Relays, Response, Server, slow_sync};
use tempfile::TempDir;

use super::clients::{Clients, Plan};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Way {
    One,
    Three,
    Follower,
}

impl std::fmt::Display for Way {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(["one node", "three nodes", "through a follower"][*self as usize])
    }
}

/// In milliseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Speed {
    pub(super) sync: f64,
    /// What the bytes of an acquire and its release add to a sync.
    pub(super) cycle: f64,
    /// Between two nodes.
    pub(super) round_trip: f64,
}

impl Speed {
    pub(super) const HEALTHY: Self = Self::disk(1.0, 0.5);
    pub(super) const BROWNOUT: Self = Self::disk(10.0, 5.0);

    pub(super) const fn disk(sync: f64, cycle: f64) -> Self {
        Self { sync, cycle, round_trip: 0.0 }
    }

    /// Cycles a second in the largest batches, if the processor took no time.
    pub(super) fn capacity(self) -> f64 {
        256e3 / (self.sync + self.round_trip + 256.0 * self.cycle)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) binary: &'a Path,
    pub(super) dir: &'a Path,
    pub(super) way: Way,
    pub(super) has_gate: bool,
}

enum Service {
    One(Box<Server>),
    Three(Cluster),
}

pub(super) struct Site {
    service: Service,
    /// Where the clients connect.
    pub(super) addr: SocketAddr,
    leader: u64,
    speed_file: PathBuf,
    cycle_bytes: f64,
    relays: Option<Relays>,
    _tools: TempDir,
}

impl Setup<'_> {
    /// Starts the nodes and measures the bytes of a cycle. The links are slow only if they start so.
    pub(super) async fn start(self, speed: Speed) -> anyhow::Result<Site> {
        let mut site = self.start_cold(speed.round_trip > 0.0, &[])?;
        // Few large entries, whose own bytes hardly count.
        site.set(Speed::disk(50.0, 0.0))?;
        let before = site.progress();
        Clients::new(site.addr).run(Plan::burst("warm", 400)).await;
        let after = site.progress();
        site.cycle_bytes = (after[0] - before[0]) / (after[1] - before[1]);
        site.set(speed)?;
        Ok(site)
    }

    /// Starts the nodes at full speed, and sends nothing.
    pub(super) fn start_cold(
        self,
        has_relays: bool,
        flags: &[(&str, u64)],
    ) -> anyhow::Result<Site> {
        let tools = TempDir::new()?;
        let (library, speed_file) = (slow_sync(tools.path()), tools.path().join("speed"));
        let variables = [("LD_PRELOAD", &library), ("SLOW_SYNC_FILE", &speed_file)];
        let relays = has_relays.then(|| Relays::start(3, Duration::ZERO));
        let (service, leader, addr) = if self.way == Way::One {
            let builder = Server::builder(self.binary).inside(self.dir);
            let builder = variables.iter().fold(builder, |it, (name, value)| it.env(name, value));
            let server =
                flags.iter().fold(builder, |it, (name, value)| it.flag(name, value)).start();
            let addr = server.addr();
            (Service::One(Box::new(server)), 1, addr)
        } else {
            let nodes = Nodes::of(self.binary).all_inside(self.dir);
            let mut nodes = flags.iter().fold(nodes, |it, (name, value)| it.flag(name, value));
            for (id, (name, value)) in (1..=3).flat_map(|id| variables.map(|it| (id, it))) {
                nodes = nodes.with(id, name, value);
            }
            if let Some(relays) = &relays {
                nodes = nodes.behind(relays);
            }
            let cluster = nodes.start(3);
            let leader = cluster.leader();
            let addr = cluster
                .node(if self.way == Way::Three { leader } else { cluster.follower() })
                .addr();
            (Service::Three(cluster), leader, addr)
        };
        Ok(Site { service, addr, leader, speed_file, cycle_bytes: 100.0, relays, _tools: tools })
    }
}

impl Site {
    pub(super) fn set(&self, speed: Speed) -> anyhow::Result<()> {
        if let Some(relays) = &self.relays {
            relays.set_round_trip(Duration::from_secs_f64(speed.round_trip / 1_000.0));
        }
        let next = self.speed_file.with_extension("next");
        std::fs::write(&next, format!("{} {}", speed.sync, speed.cycle / self.cycle_bytes))?;
        Ok(std::fs::rename(next, &self.speed_file)?)
    }

    /// The bytes that the log has written, and the grants.
    fn progress(&self) -> [f64; 2] {
        [self.metrics().metric("leasehold_log_written_bytes_total") as f64, self.grants()]
    }

    /// The node that led at the start.
    pub(super) fn leader(&self) -> &Server {
        match &self.service {
            Service::One(server) => server,
            Service::Three(cluster) => cluster.node(self.leader),
        }
    }

    pub(super) fn client(&self) -> Client {
        self.leader().client()
    }

    pub(super) fn metrics(&self) -> Response {
        self.client().get("/metrics")
    }

    pub(super) fn grants(&self) -> f64 {
        self.client().get("/v1/stats").ok()["last_token"].as_f64().unwrap_or(f64::NAN)
    }

    pub(super) fn kill_leader(&mut self) {
        if let Service::Three(cluster) = &mut self.service {
            cluster.kill9(self.leader);
        }
    }
}
