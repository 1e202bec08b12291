//! Compares two builds or cache sizes in alternated pairs: throughput, latency and CPU time.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_harness::{Cluster, Nodes, Relays, Server};

use crate::drive::{self, Load, Service};
use crate::figures::{Spread, alternate, median};
use crate::session::Target;

#[derive(Clone, Copy)]
enum Workload {
    OwnLocks,
    HotLock,
    ThreeNodes,
    /// Three nodes with [`ROUND_TRIP`] between them.
    Distant,
    /// The Rust client on this many names.
    Scattered(usize),
}

/// A binary, and its `--cache-bytes` if that is not the default.
struct Build<'a> {
    binary: &'a Path,
    cache_bytes: Option<u64>,
}

/// Each with its title and its number of connections.
const WORKLOADS: [(&str, usize, Workload); 7] = [
    ("1 connection", 1, Workload::OwnLocks),
    ("64 connections", 64, Workload::OwnLocks),
    ("256 connections", 256, Workload::OwnLocks),
    ("one hot lock, 64 waiters", 64, Workload::HotLock),
    ("three nodes, 1 connection to the leader", 1, Workload::ThreeNodes),
    ("three nodes, 64 connections to the leader", 64, Workload::ThreeNodes),
    ("three nodes 30 ms apart, 16 connections to the leader", 16, Workload::Distant),
];
/// As between two regions of one continent.
const ROUND_TRIP: Duration = Duration::from_millis(30);
const FIGURES: [&str; 4] = ["cycles/s", "CPU µs/cycle", "P50 µs", "P99 µs"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The baseline build of the server.
    #[arg(long)]
    before: PathBuf,
    /// The build to compare with it.
    #[arg(long)]
    after: PathBuf,
    /// The `--cache-bytes` of the baseline.
    #[arg(long)]
    before_cache_bytes: Option<u64>,
    /// The `--cache-bytes` of the other build.
    #[arg(long)]
    after_cache_bytes: Option<u64>,
    /// Measure only 64 workers of the Rust client that lock this many names at random. The caches
    /// fill only in long runs, such as `--seconds 30`.
    #[arg(long)]
    names: Option<NonZeroUsize>,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Pairs of runs per workload.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let builds = [
        Build { binary: &args.before, cache_bytes: args.before_cache_bytes },
        Build { binary: &args.after, cache_bytes: args.after_cache_bytes },
    ];
    let workloads = match args.names {
        Some(names) => vec![("64 workers on many names", 64, Workload::Scattered(names.get()))],
        None => WORKLOADS.to_vec(),
    };
    for (title, connections, workload) in workloads {
        let once = async |build: &Build<'_>| measure(args, build, connections, workload).await;
        let runs = alternate(&builds, args.rounds.get(), once).await?;
        println!("\nacquire + release, {title}, median of {} pairs", args.rounds);
        println!("{:>24} {:>10}   after/before (range)", "before", "after");
        for (at, name) in FIGURES.iter().enumerate() {
            let values = |build: usize| runs[build].iter().map(|run| run[at]);
            let ratio = Spread::of_pairs(&runs[1], &runs[0], |run| run[at]);
            let (before, after) = (median(values(0)), median(values(1)));
            println!("{name:<13} {before:>10.1} {after:>10.1}   {ratio}");
        }
    }
    Ok(())
}

/// Returns the [`FIGURES`] of one run. Each run has a new server, so none inherits background work.
async fn measure(
    args: &Args,
    build: &Build<'_>,
    connections: usize,
    workload: Workload,
) -> anyhow::Result<[f64; 4]> {
    let binary = build.binary;
    ensure!(binary.is_file(), "{} is not a file", binary.display());
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let mut one = Server::builder(binary).inside(&args.dir);
    let mut nodes = Nodes::of(binary).all_inside(&args.dir);
    if let Some(bytes) = build.cache_bytes {
        one = one.flag("--cache-bytes", bytes);
        nodes = nodes.flag("--cache-bytes", bytes);
    }
    let figures = match workload {
        Workload::OwnLocks => Service::of(&one.start()).cycles(connections, time).await?,
        Workload::HotLock => Service::of(&one.start()).hot(connections, time).await?,
        Workload::Scattered(names) => {
            let server = one.start();
            let load = Load::Scattered { workers: connections, names };
            Service::by(Target::Client, &server).measure(load, time).await?
        }
        Workload::ThreeNodes => at_leader(&nodes.start(3)).cycles(connections, time).await?,
        Workload::Distant => {
            let relays = Relays::start(3, ROUND_TRIP);
            let cluster = nodes.behind(&relays).start(3);
            at_leader(&cluster).cycles(connections, time).await?
        }
    };
    let [p50, p99] = [figures.p50, figures.p99].map(|latency| latency.as_secs_f64() * 1e6);
    Ok([figures.per_second, figures.server_us(), p50, p99])
}

fn at_leader(cluster: &Cluster) -> Service {
    let pids = cluster.up().into_iter().map(|id| cluster.node(id).pid()).collect();
    Service { pids, ..Service::of(cluster.node(cluster.leader())) }
}
