//! Compares two builds of the server: throughput, latency and CPU time, in alternated pairs.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_harness::Server;

use crate::drive;
use crate::figures::{alternate, median};
use crate::session::Target;

/// The title, the number of connections, and whether they share one lock.
const WORKLOADS: [(&str, usize, bool); 3] = [
    ("1 connection", 1, false),
    ("64 connections", 64, false),
    ("one hot lock, 64 waiters", 64, true),
];
const FIGURES: [&str; 4] = ["cycles/s", "P50 µs", "P99 µs", "CPU µs/cycle"];
/// Linux reports CPU time in ticks of 1/100 s.
const TICK_MICROS: f64 = 10_000.0;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The baseline build of the server.
    #[arg(long)]
    before: PathBuf,
    /// The build to compare with it.
    #[arg(long)]
    after: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Pairs of runs per workload.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    for (title, connections, hot) in WORKLOADS {
        let once = async |binary: &&PathBuf| measure(args, binary, connections, hot).await;
        let runs = alternate(&[&args.before, &args.after], args.rounds.get(), once).await?;
        println!("\nacquire + release, {title}, median of {} pairs", args.rounds);
        println!("{:>24} {:>10} {:>13}", "before", "after", "after/before");
        for (at, name) in FIGURES.iter().enumerate() {
            let values = |build: usize| runs[build].iter().map(|run| run[at]);
            let ratio = median(values(0).zip(values(1)).map(|(before, after)| after / before));
            let (before, after) = (median(values(0)), median(values(1)));
            println!("{name:<13} {before:>10.0} {after:>10.0} {ratio:>13.2}");
        }
    }
    Ok(())
}

/// Returns the [`FIGURES`] of one run. Each run has a new server, so none inherits background work.
async fn measure(
    args: &Args,
    binary: &Path,
    connections: usize,
    hot: bool,
) -> anyhow::Result<[f64; 4]> {
    ensure!(binary.is_file(), "{} is not a file", binary.display());
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let server = Server::builder(binary).inside(&args.dir).start();
    let startup = cpu_micros(server.pid())?;
    let figures = match hot {
        true => drive::hot(Target::Leasehold, &[server.addr()], connections, time).await?,
        false => drive::cycles(Target::Leasehold, &[server.addr()], connections, time).await?,
    };
    let cpu = cpu_micros(server.pid())? - startup;
    // Each cycle takes one token, so this count includes the warm-up, as the CPU time does.
    let cycles =
        server.client().get("/v1/stats").ok()["last_token"].as_f64().context("no token")?;
    let [p50, p99] = [figures.p50, figures.p99].map(|latency| latency.as_secs_f64() * 1e6);
    Ok([figures.per_second, p50, p99, cpu / cycles])
}

/// The user and system time of a process: fields 14 and 15 of its `stat`.
pub(crate) fn cpu_micros(pid: u32) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("no process name")?;
    fields.split(' ').skip(11).take(2).map(|ticks| Ok(ticks.parse::<f64>()? * TICK_MICROS)).sum()
}
