//! Compares three nodes with three etcd members and three ZooKeeper servers on one disk. The peers'
//! clients are on all members or on the leader only. The Rust client gets all nodes and finds the
//! leader. Plain HTTP measures the cost of forwarding.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use leasehold_harness::{Client, Cluster, Nodes};
use tokio::task::JoinSet;

use super::{Args, WORKERS};
use crate::drive::{Load, Service, WARM_UP};
use crate::etcd;
use crate::figures::{Figures, alternate, median};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::Target;
use crate::style::Style;
use crate::trial;
use crate::zookeeper;

const NODES: usize = 3;
const LOAD: Load = Load::Cycles { workers: WORKERS };

/// The nodes to which clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Spread,
    Leader,
    Followers,
}

/// Compared contenders are adjacent, so they run close in time.
const CONTENDERS: [(Target, Way, &str); 8] = [
    (Target::Zookeeper, Way::Spread, "all nodes"),
    (Target::Zookeeper, Way::Leader, "the leader"),
    (Target::Uncombined, Way::Spread, "all nodes"),
    (Target::Client, Way::Spread, "all nodes"),
    (Target::Etcd, Way::Leader, "the leader"),
    (Target::Etcd, Way::Spread, "all nodes"),
    (Target::Leasehold, Way::Leader, "the leader"),
    (Target::Leasehold, Way::Followers, "followers"),
];

/// The services, running. A peer that is not measured has no members.
struct Clusters {
    leasehold: Cluster,
    etcd: Vec<Peer>,
    zookeeper: Vec<Peer>,
    /// They keep ZooKeeper's servers awake, and end on drop.
    nudgers: JoinSet<anyhow::Result<()>>,
    yields: bool,
}

pub(super) async fn ratios(args: &Args, time: Duration) -> anyhow::Result<Vec<Ratio>> {
    let clusters = Clusters::start(args).await?;
    println!("{NODES} nodes answer when a majority has synced the entry; CPU time is that of all");
    println!("\nacquire + release, {WORKERS} workers, median of {} rounds", args.rounds);
    let mut contenders = Vec::new();
    for (target, way, words) in CONTENDERS {
        if target == Target::Client || args.measures(target) {
            let best = trial::fastest(clusters.service(target, way).await?, LOAD, time).await?;
            contenders.push((target, way, best.style, words));
        }
    }
    let once =
        async |&(target, way, style, _): &_| clusters.measure(target, way, style, time).await;
    let mut runs = BTreeMap::new();
    let measured = alternate(&contenders, args.rounds, once).await?;
    for ((target, way, style, words), measured) in contenders.into_iter().zip(measured) {
        let (figures, syncs): (Vec<_>, Vec<_>) = measured.into_iter().unzip();
        let syncs = syncs.into_iter().collect::<Option<Vec<f64>>>().map(median);
        let syncs = syncs.map(|syncs| format!(", {syncs:.0} syncs a node for 1,000 cycles"));
        println!("{:<10} {}   {style}", target.name(), Figures::middle(&figures));
        println!("{:<10} to {words}{}", "", syncs.unwrap_or_default());
        runs.insert((target, way), figures);
    }
    Ok(ratios_of(&runs))
}

/// The ratios of which both sides have been measured.
fn ratios_of(runs: &BTreeMap<(Target, Way), Vec<Figures>>) -> Vec<Ratio> {
    let ratio = |name: &str, ours: (Target, Way), theirs: (Target, Way)| {
        Some(Ratio::of_rates(name, runs.get(&ours)?, runs.get(&theirs)?))
    };
    let client = (Target::Client, Way::Spread);
    let http = (Target::Leasehold, Way::Leader);
    let zookeeper_at_its_best = [Way::Spread, Way::Leader]
        .into_iter()
        .filter_map(|way| ratio("three-zookeeper", client, (Target::Zookeeper, way)))
        .min_by(|one, other| one.spread.median.total_cmp(&other.spread.median));
    let ratios = [
        ratio("three-spread", client, (Target::Etcd, Way::Spread)),
        ratio("three-leader", client, (Target::Etcd, Way::Leader)),
        zookeeper_at_its_best,
        ratio("three-uncombined", client, (Target::Uncombined, Way::Spread)),
        ratio("three-http", client, http),
        ratio("three-followers", (Target::Leasehold, Way::Followers), http),
    ];
    ratios.into_iter().flatten().collect()
}

impl Clusters {
    async fn start(args: &Args) -> anyhow::Result<Self> {
        let mut clusters = Self {
            leasehold: Nodes::of(&args.leasehold_bin).all_inside(&args.dir).start(NODES as u64),
            etcd: Vec::new(),
            zookeeper: Vec::new(),
            nudgers: JoinSet::new(),
            yields: !args.no_yield,
        };
        if args.measures(Target::Etcd) {
            clusters.etcd = Peer::etcd(&args.etcd_bin, &args.dir, NODES)?;
        }
        if args.measures(Target::Zookeeper) {
            clusters.zookeeper =
                Peer::zookeeper_ensemble(&args.zookeeper_jar, &args.dir, NODES as u64)?;
            for server in &clusters.zookeeper {
                clusters.nudgers.spawn(zookeeper::keep_awake(server.addr));
            }
            println!("ZooKeeper's JVMs warm up for {} s", args.jvm_warm_up);
            if args.jvm_warm_up > 0 {
                let service = clusters.service(Target::Zookeeper, Way::Spread).await?;
                service.measure(LOAD, Duration::from_secs(args.jvm_warm_up.into())).await?;
            }
        }
        Ok(clusters)
    }

    /// Returns the figures of one run, and a node's log syncs for 1,000 cycles if it counts them.
    async fn measure(
        &self,
        target: Target,
        way: Way,
        style: Style,
        time: Duration,
    ) -> anyhow::Result<(Figures, Option<f64>)> {
        let service = Service { style, ..self.service(target, way).await? };
        let all = self.service(target, Way::Spread).await?.addrs;
        let before = syncs(target, &all)?;
        let figures = service.measure(LOAD, time).await?;
        let cycles = figures.per_second * (WARM_UP + time).as_secs_f64();
        let syncs = syncs(target, &all)?.zip(before).map(|(now, then)| now.saturating_sub(then));
        Ok((figures, syncs.map(|syncs| 1_000.0 * syncs as f64 / NODES as f64 / cycles)))
    }

    async fn service(&self, target: Target, way: Way) -> anyhow::Result<Service> {
        let of_peer = |members: &[Peer]| members.iter().map(|it| (it.addr, it.pid())).unzip();
        let (all, pids): (Vec<_>, Vec<_>) = match target.server() {
            Target::Etcd => of_peer(&self.etcd),
            Target::Zookeeper => of_peer(&self.zookeeper),
            _ => {
                let nodes = self.leasehold.up().into_iter().map(|id| self.leasehold.node(id));
                nodes.map(|node| (node.addr(), node.pid())).unzip()
            }
        };
        // It may have changed since the last run.
        let leader = match target.server() {
            Target::Etcd => etcd::leader(&all).await?,
            Target::Zookeeper => {
                let leads = |server: &&Peer| server.zookeeper_mode() == "leader";
                self.zookeeper.iter().find(leads).context("no server of ZooKeeper leads")?.addr
            }
            _ => self.leasehold.node(self.leasehold.leader()).addr(),
        };
        let wanted = |addr: &_| way == Way::Spread || (*addr == leader) == (way == Way::Leader);
        let addrs = all.iter().copied().filter(wanted).collect();
        Ok(Service::new(target, addrs, pids).yielding(self.yields))
    }
}

/// The total number of log syncs on these nodes. ZooKeeper runs without metrics.
fn syncs(target: Target, nodes: &[SocketAddr]) -> anyhow::Result<Option<u64>> {
    let name = match target.server() {
        Target::Leasehold => "leasehold_log_sync_seconds_count",
        Target::Etcd => "etcd_disk_wal_fsync_duration_seconds_count",
        _ => return Ok(None),
    };
    let count = |&addr: &SocketAddr| -> anyhow::Result<u64> {
        let answer = Client::try_new(addr)?.try_call("GET", "/metrics", &[], b"")?;
        let text = String::from_utf8_lossy(&answer.body).into_owned();
        let found = text.lines().find_map(|line| line.strip_prefix(name));
        let count = found.with_context(|| format!("no {name}"))?;
        Ok(count.trim().parse::<u64>()?)
    };
    nodes.iter().map(count).sum::<anyhow::Result<u64>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zookeeper_counts_in_its_faster_way_and_an_absent_peer_has_no_ratio() {
        let second = Duration::from_secs(1);
        let rate = |cycles| vec![Figures::new(vec![second; cycles], second, None)];
        let ratios = ratios_of(&BTreeMap::from([
            ((Target::Client, Way::Spread), rate(12)),
            ((Target::Zookeeper, Way::Spread), rate(4)),
            ((Target::Zookeeper, Way::Leader), rate(6)),
        ]));
        let found: Vec<_> = ratios.iter().map(|it| (it.name.as_str(), it.spread.median)).collect();
        assert_eq!(found, [("three-zookeeper", 2.0)]);
    }
}
