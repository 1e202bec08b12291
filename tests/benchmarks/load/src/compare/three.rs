//! Compares three nodes with three etcd members on one disk, whose clients are on all members or
//! on the leader only. The Rust client gets all nodes and finds the leader. Plain HTTP measures
//! the cost of forwarding.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use leasehold_harness::{Client, Cluster, Nodes};

use super::{Args, WORKERS};
use crate::drive::{Load, Service, WARM_UP};
use crate::etcd;
use crate::figures::{Figures, alternate, median};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::Target;
use crate::style::Style;
use crate::trial;

const NODES: usize = 3;
const LOAD: Load = Load::Cycles { workers: WORKERS };

/// The nodes to which clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Spread,
    Leader,
    Followers,
}

/// Compared contenders are adjacent, so they run close in time.
const CONTENDERS: [(Target, Way, &str); 6] = [
    (Target::Uncombined, Way::Spread, "all nodes"),
    (Target::Client, Way::Spread, "all nodes"),
    (Target::Etcd, Way::Leader, "the leader"),
    (Target::Etcd, Way::Spread, "all nodes"),
    (Target::Leasehold, Way::Leader, "the leader"),
    (Target::Leasehold, Way::Followers, "followers"),
];

/// Both services, running.
struct Clusters {
    leasehold: Cluster,
    etcd: Vec<Peer>,
}

pub(super) async fn ratios(args: &Args, time: Duration) -> anyhow::Result<Vec<Ratio>> {
    let clusters = Clusters {
        leasehold: Nodes::of(&args.leasehold_bin).all_inside(&args.dir).start(NODES as u64),
        etcd: Peer::etcd(&args.etcd_bin, &args.dir, NODES)?,
    };
    println!("{NODES} nodes answer when a majority has synced the entry; CPU time is that of all");
    println!("\nacquire + release, {WORKERS} workers, median of {} rounds", args.rounds);
    let mut contenders = Vec::new();
    for (target, way, words) in CONTENDERS {
        let best = trial::fastest(clusters.service(target, way).await?, LOAD, time).await?;
        contenders.push((target, way, best.style, words));
    }
    let once =
        async |&(target, way, style, _): &_| clusters.measure(target, way, style, time).await;
    let mut runs = Vec::new();
    let measured = alternate(&contenders, args.rounds, once).await?;
    for ((target, _, style, way), measured) in contenders.into_iter().zip(measured) {
        let (figures, syncs): (Vec<_>, Vec<_>) = measured.into_iter().unzip();
        let (name, middle, syncs) = (target.name(), Figures::middle(&figures), median(syncs));
        println!("{name:<10} {middle}   {style}");
        println!("{:<10} to {way}, {syncs:.0} syncs a node for 1,000 cycles", "");
        runs.push(figures);
    }
    Ok(vec![
        Ratio::of_rates("three-spread", &runs[1], &runs[3]),
        Ratio::of_rates("three-leader", &runs[1], &runs[2]),
        Ratio::of_rates("three-uncombined", &runs[1], &runs[0]),
        Ratio::of_rates("three-http", &runs[1], &runs[4]),
        Ratio::of_rates("three-followers", &runs[5], &runs[4]),
    ])
}

impl Clusters {
    /// Returns the figures of one run, and a node's log syncs for 1,000 cycles.
    async fn measure(
        &self,
        target: Target,
        way: Way,
        style: Style,
        time: Duration,
    ) -> anyhow::Result<(Figures, f64)> {
        let service = Service { style, ..self.service(target, way).await? };
        let all = self.service(target, Way::Spread).await?.addrs;
        let before = syncs(target, &all)?;
        let figures = service.measure(LOAD, time).await?;
        let syncs = syncs(target, &all)?.saturating_sub(before) as f64 / NODES as f64;
        let cycles = figures.per_second * (WARM_UP + time).as_secs_f64();
        Ok((figures, 1_000.0 * syncs / cycles))
    }

    async fn service(&self, target: Target, way: Way) -> anyhow::Result<Service> {
        let (all, pids): (Vec<_>, Vec<_>) = match target.server() {
            Target::Leasehold => {
                let nodes = self.leasehold.up().into_iter().map(|id| self.leasehold.node(id));
                nodes.map(|node| (node.addr(), node.pid())).unzip()
            }
            _ => self.etcd.iter().map(|member| (member.addr, member.pid())).unzip(),
        };
        // It may have changed since the last run.
        let leader = match target.server() {
            Target::Leasehold => self.leasehold.node(self.leasehold.leader()).addr(),
            _ => etcd::leader(&all).await?,
        };
        let wanted = |addr: &_| way == Way::Spread || (*addr == leader) == (way == Way::Leader);
        let addrs = all.iter().copied().filter(wanted).collect();
        Ok(Service::new(target, addrs, pids))
    }
}

/// The total number of log syncs on these nodes.
fn syncs(target: Target, nodes: &[SocketAddr]) -> anyhow::Result<u64> {
    let name = match target.server() {
        Target::Leasehold => "leasehold_log_sync_seconds_count",
        _ => "etcd_disk_wal_fsync_duration_seconds_count",
    };
    let count = |&addr: &SocketAddr| -> anyhow::Result<u64> {
        let answer = Client::try_new(addr)?.try_call("GET", "/metrics", &[], b"")?;
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        let found = text.lines().find_map(|line| line.strip_prefix(name));
        let count = found.with_context(|| format!("no {name}"))?;
        Ok(count.trim().parse::<u64>()?)
    };
    nodes.iter().map(count).sum()
}
