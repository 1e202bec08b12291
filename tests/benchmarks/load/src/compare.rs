//! Compares Leasehold with etcd, ZooKeeper, Redis and the machine's own limits in one run.
//!
//! Cycles, the hot lock and memory are those of the Rust client with its defaults. A ratio with
//! `uncombined` or `http` in its name compares that with another way to use Leasehold.

mod batch;
mod distance;
mod failover;
mod field;
mod floor;
mod memory;
mod renewals;
mod summary;
mod three;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;

use self::field::Field;
use crate::drive::{self, Load};
use crate::peers;
use crate::requirement::{self, Ratio, Requirement};
use crate::session::Target;

/// The number of workers wherever `--connections` does not apply.
const WORKERS: usize = 64;

/// A part of the comparison, with the names of its ratios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// `renewals`, `renewals-many`, `idle-writes`
    Renewals,
    /// `floor`, `floor-durable`
    Floor,
    /// `uncombined@N`, `http@N`, `etcd@N`, `zookeeper@N`, `redis@N`, `redis-plain@N`, `durable@N`,
    /// `constant@N`
    Cycles,
    /// `hot`, `hot-zookeeper`, `hot-uncombined`, `hot-http`
    Hot,
    /// `batch-etcd`, `batch-redis`, `batch-txn`, `batch-pipeline`
    Batch,
    /// `three-spread`, `three-leader`, `three-uncombined`, `three-http`, `three-followers`
    Three,
    /// `30ms@16`, `30ms-uncombined@16`, `30ms-http@16` and so on, by round trip and workers
    Distance,
    /// `failover-etcd`, `failover-zookeeper`, `frozen-etcd`
    Failover,
    /// `memory`, `memory-own-leases`
    Memory,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// The default is the build of tests/benchmarks/etcd.
    #[arg(long, default_value = "target/tools/bin/etcd")]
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
    /// The workers in the part `cycles`.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256])]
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
    for binary in [&args.leasehold_bin, &args.etcd_bin] {
        ensure!(binary.is_file(), "{} is not a file: see docs/benchmarks.md", binary.display());
        println!("{}: all settings as they come", peers::version(binary)?);
    }
    std::fs::create_dir_all(&args.dir)?;

    let mut ratios = Vec::new();
    let needs_one_node =
        |part: &Part| !matches!(part, Part::Three | Part::Distance | Part::Failover | Part::Memory);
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
    if args.runs(Part::Memory) {
        ratios.extend(memory::ratios(args).await?);
    }
    println!("\nLeasehold relative to each peer (floor, idle-writes: low is good)");
    requirement::print(&ratios);
    summary::print(&ratios);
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
        for &workers in &args.connections {
            ratios.extend(cycles(&field, workers).await?);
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

async fn cycles(field: &Field, workers: usize) -> anyhow::Result<Vec<Ratio>> {
    let title = format!("acquire + release, {workers} workers");
    let load = Load::Cycles { workers };
    let peers = [
        ("uncombined", Target::Uncombined),
        ("http", Target::Leasehold),
        ("etcd", Target::Etcd),
        ("zookeeper", Target::Zookeeper),
        ("redis", Target::Redis),
        ("redis-plain", Target::RedisPlain),
        ("durable", Target::Durable),
        ("constant", Target::Constant),
    ];
    let peers = peers.map(|(name, peer)| (format!("{name}@{workers}"), peer, load));
    field.compare(&title, Target::Client, load, &peers).await
}

/// Redis is absent: without a queue the client that releases takes the lock again.
async fn hot(field: &Field) -> anyhow::Result<Vec<Ratio>> {
    let title = format!("one hot lock, {WORKERS} waiters, handovers as cycles");
    let load = Load::Hot { workers: WORKERS };
    let peers = [
        ("hot-uncombined".to_owned(), Target::Uncombined, load),
        ("hot-http".to_owned(), Target::Leasehold, load),
        ("hot".to_owned(), Target::Etcd, load),
        ("hot-zookeeper".to_owned(), Target::Zookeeper, load),
    ];
    field.compare(&title, Target::Client, load, &peers).await
}
