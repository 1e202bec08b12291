//! Compares Leasehold with etcd, ZooKeeper, Redis and the machine's own limits in one run.

mod batch;
mod distance;
mod failover;
mod field;
mod floor;
mod renewals;
mod three;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;

use self::field::Field;
use crate::drive;
use crate::figures::Figures;
use crate::requirement::{self, Ratio, Requirement};
use crate::session::Target;

/// The number of connections wherever `--connections` does not apply.
const CONNECTIONS: usize = 64;

/// A part of the comparison, with the names of its ratios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// `renewals`, `renewals-many`, `idle-writes`
    Renewals,
    /// `floor`, `floor-durable`
    Floor,
    /// `etcd@N`, `zookeeper@N`, `redis@N`, `durable@N`, `constant@N`
    Cycles,
    /// `hot`, `hot-zookeeper`
    Hot,
    /// `batch-etcd`, `batch-redis`, `batch-txn`, `batch-pipeline`
    Batch,
    /// `three-spread`, `three-leader`, `three-followers`
    Three,
    /// `30ms@16` and so on, by round trip and workers
    Distance,
    /// `failover-etcd`, `failover-zookeeper`
    Failover,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    #[arg(long, default_value = "/usr/bin/etcd")]
    etcd_bin: PathBuf,
    #[arg(long, default_value = "/usr/bin/redis-server")]
    redis_bin: PathBuf,
    /// It is run by the `java` on the path.
    #[arg(long, default_value = "/usr/share/java/zookeeper.jar")]
    zookeeper_jar: PathBuf,
    /// Seconds of load before ZooKeeper is measured, so that its code is compiled.
    #[arg(long, default_value_t = 30)]
    jvm_warm_up: u16,
    /// Measure only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// All data goes below this directory, so that all sync to the same disk.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    connections: Vec<usize>,
    /// The round trips between the nodes in the part `distance`.
    #[arg(long, value_delimiter = ',', default_values_t = [2, 30, 80])]
    round_trips_ms: Vec<u64>,
    /// Runs per contender.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// A ratio that must be reached: `etcd@64=3`, `constant@64=0.45`, `hot=3`.
    #[arg(long)]
    require: Vec<Requirement>,
    /// A figure that must not be exceeded: `floor=1.5`, `idle-writes=0`.
    #[arg(long)]
    at_most: Vec<Requirement>,
}

impl Args {
    fn runs(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let time = Duration::try_from_secs_f64(args.seconds).unwrap_or_default();
    ensure!(!time.is_zero(), "--seconds {}: write a number above 0", args.seconds);
    ensure!(args.rounds > 0, "--rounds 0: write at least 1");
    ensure!(!args.connections.contains(&0), "--connections 0: write at least 1");
    ensure!(args.leasehold_bin.is_file(), "{} is not a file", args.leasehold_bin.display());
    std::fs::create_dir_all(&args.dir)?;

    let mut ratios = Vec::new();
    let needs_one_node =
        |part: &Part| !matches!(part, Part::Three | Part::Distance | Part::Failover);
    if args.only.is_empty() || args.only.iter().any(needs_one_node) {
        ratios.extend(one_node(args, time).await?);
        println!();
    }
    if args.runs(Part::Three) {
        ratios.extend(three::ratios(args, time).await?);
    }
    if args.runs(Part::Distance) {
        for &ms in &args.round_trips_ms {
            ratios.extend(distance::ratios(args, ms, time).await?);
        }
    }
    if args.runs(Part::Failover) {
        ratios.extend(failover::ratios(args).await?);
    }
    println!("\nLeasehold relative to each peer (floor, idle-writes: low is good)");
    requirement::print(&ratios);
    let reached = requirement::judge(&args.require, &ratios);
    reached.and(requirement::judge_at_most(&args.at_most, &ratios))
}

async fn one_node(args: &Args, time: Duration) -> anyhow::Result<Vec<Ratio>> {
    let field = Field::start(args, time).await?;
    let mut ratios = Vec::new();
    // First, because the history of the other parts is written late and would count as idle writes.
    if args.runs(Part::Renewals) {
        ratios.extend(renewals::ratios(&field).await?);
    }
    if args.runs(Part::Floor) {
        ratios.extend(floor::ratios(&field, &args.dir).await?);
    }
    if args.runs(Part::Cycles) {
        for &connections in &args.connections {
            ratios.extend(cycles(&field, connections).await?);
        }
    }
    if args.runs(Part::Hot) {
        ratios.extend(hot(&field).await?);
    }
    if args.runs(Part::Batch) {
        ratios.extend(batch::ratios(&field).await?);
    }
    Ok(ratios)
}

async fn cycles(field: &Field, connections: usize) -> anyhow::Result<Vec<Ratio>> {
    let title = format!("acquire + release, {connections} connections");
    let once = async |&target: &_| field.service(target).cycles(connections, field.time).await;
    let name = |peer: Target| format!("{}@{connections}", peer.name());
    measure(field, &title, Target::value_variants(), name, once).await
}

/// Redis is absent: without a queue the client that releases takes the lock again.
async fn hot(field: &Field) -> anyhow::Result<Vec<Ratio>> {
    let title = format!("one hot lock, {CONNECTIONS} waiters, handovers as cycles");
    let targets = [Target::Leasehold, Target::Etcd, Target::Zookeeper];
    let once = async |&target: &_| field.service(target).hot(CONNECTIONS, field.time).await;
    let name = |peer| if peer == Target::Etcd { "hot" } else { "hot-zookeeper" }.to_owned();
    measure(field, &title, &targets, name, once).await
}

/// Measures and prints those of the targets that run. Returns the ratios of the first to the others.
async fn measure(
    field: &Field,
    title: &str,
    targets: &[Target],
    name: impl Fn(Target) -> String,
    once: impl AsyncFnMut(&Target) -> anyhow::Result<Figures>,
) -> anyhow::Result<Vec<Ratio>> {
    let targets: Vec<_> = targets.iter().copied().filter(|&target| field.has(target)).collect();
    let runs = field.alternate(title, &targets, once).await?;
    for (target, runs) in targets.iter().zip(&runs) {
        println!("{:<10} {}", target.name(), Figures::middle(runs));
    }
    let peers = targets.iter().zip(&runs).skip(1);
    Ok(peers.map(|(&peer, theirs)| Ratio::of_rates(name(peer), &runs[0], theirs)).collect())
}
