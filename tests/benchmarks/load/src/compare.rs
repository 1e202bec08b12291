//! Compares Leasehold with etcd, ZooKeeper, Redis and the machine's own limits in one run.
//!
//! Cycles, the hot lock and memory are those of the Rust client with its defaults. A ratio with
//! `uncombined` or `http` in its name compares that with another way to use Leasehold.

mod batch;
mod distance;
mod failover;
mod field;
mod floor;
#[cfg(feature = "etcd")]
mod memory;
#[cfg(feature = "etcd")]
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
    /// `three-spread`, `three-leader`, `three-zookeeper`, `three-uncombined`, `three-http`,
    /// `three-followers`
    Three,
    /// `30ms@16`, `30ms-uncombined@16`, `30ms-http@16` and so on, by round trip and workers
    Distance,
    /// `failover-etcd`, `failover-zookeeper`, `frozen-etcd`
    Failover,
    /// `memory`, `memory-own-leases`
    Memory,
}

impl Part {
    /// Whether it measures nothing without etcd.
    fn needs_etcd(self) -> bool {
        matches!(self, Self::Renewals | Self::Distance | Self::Failover | Self::Memory)
    }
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
    /// Measure only these peers in the parts `cycles`, `hot`, `batch` and `three`. The parts `renewals`,
    /// `distance`, `failover` and `memory` run only if etcd is among them.
    #[arg(long, value_enum, value_delimiter = ',')]
    peers: Vec<Target>,
    /// The workers release a lock at once, instead of yielding while they hold it. Waiters on one lock
    /// always yield.
    #[arg(long)]
    no_yield: bool,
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
        is_chosen(&self.only, part) && (!part.needs_etcd() || self.measures(Target::Etcd))
    }

    fn measures(&self, peer: Target) -> bool {
        is_chosen(&self.peers, peer) && self.why_missing(peer).is_none()
    }

    fn why_missing(&self, peer: Target) -> Option<String> {
        let program = match peer.server() {
            Target::Etcd if !cfg!(feature = "etcd") => return Some(crate::WITHOUT_ETCD.to_owned()),
            Target::Etcd => &self.etcd_bin,
            Target::Redis => &self.redis_bin,
            Target::Zookeeper => &self.zookeeper_jar,
            _ => return None,
        };
        (!program.is_file()).then(|| format!("{} is not a file", program.display()))
    }

    /// Prints what is compared and what is not, so that a reader can judge whether it is fair.
    fn describe(&self) -> anyhow::Result<()> {
        let etcd = self.measures(Target::Etcd).then_some(&self.etcd_bin);
        for binary in [&self.leasehold_bin].into_iter().chain(etcd) {
            println!("{}: all settings as they come", peers::version(binary)?);
        }
        for &peer in Target::value_variants() {
            if let Some(reason) = self.why_missing(peer).filter(|_| is_chosen(&self.peers, peer)) {
                println!("{} is NOT MEASURED: {reason}", peer.name());
            }
        }
        for &part in Part::value_variants() {
            if is_chosen(&self.only, part) && !self.runs(part) {
                println!(
                    "the part {} is NOT MEASURED: it needs etcd",
                    format!("{part:?}").to_lowercase()
                );
            }
        }
        let holding = if self.no_yield {
            "release their lock at once"
        } else {
            "yield while they hold their lock"
        };
        println!("the workers {holding}");
        Ok(())
    }
}

/// An empty choice stands for all.
fn is_chosen<T: PartialEq>(choice: &[T], one: T) -> bool {
    choice.is_empty() || choice.contains(&one)
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let time = Duration::try_from_secs_f64(args.seconds).unwrap_or_default();
    ensure!(!time.is_zero(), "--seconds {}: write a number above 0", args.seconds);
    ensure!(args.rounds > 0, "--rounds 0: write at least 1");
    ensure!(!args.connections.contains(&0), "--connections 0: write at least 1");
    let binary = &args.leasehold_bin;
    ensure!(binary.is_file(), "{} is not a file: see docs/benchmarks.md", binary.display());
    args.describe()?;
    std::fs::create_dir_all(&args.dir)?;

    let mut ratios = Vec::new();
    let on_one_node = [Part::Renewals, Part::Floor, Part::Cycles, Part::Hot, Part::Batch];
    if on_one_node.into_iter().any(|part| args.runs(part)) {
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
    #[cfg(feature = "etcd")]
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
    #[cfg(feature = "etcd")]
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
