//! Compares Leasehold with etcd, ZooKeeper, Redis and the machine's own limits in one run.

mod batch;
mod field;
mod floor;
mod renewals;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;

use self::field::Field;
use crate::figures::{Figures, ratio};
use crate::requirement::{self, Ratios};
use crate::session::Target;
use crate::{Compare, compare3, drive};

type Measured = BTreeMap<Target, Vec<Figures>>;

/// The number of connections wherever `--connections` does not apply.
const CONNECTIONS: usize = 64;

/// A part of the comparison, with the names of its ratios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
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
    /// `etcd3@64` and the others of `compare3`
    Three,
}

impl Compare {
    fn runs(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

pub(crate) async fn run(args: &Compare) -> anyhow::Result<()> {
    let time = Duration::try_from_secs_f64(args.seconds).unwrap_or_default();
    ensure!(!time.is_zero(), "--seconds {}: write a number above 0", args.seconds);
    ensure!(args.rounds > 0, "--rounds 0: write at least 1");
    ensure!(!args.connections.contains(&0), "--connections 0: write at least 1");
    ensure!(args.leasehold_bin.is_file(), "{} is not a file", args.leasehold_bin.display());
    std::fs::create_dir_all(&args.dir)?;

    let mut ratios = one_node(args, time).await?;
    if args.runs(Part::Three) {
        println!();
        ratios.extend(compare3::ratios(&compare3::Args::like(args, CONNECTIONS)).await?);
    }
    println!(
        "\nratios (etcd: by the faster of its two protocols; floor, idle-writes: low is good)"
    );
    for (what, ratio) in &ratios {
        println!("{what:<14} {ratio:>6.2}");
    }
    let reached = requirement::judge(&args.require, &ratios);
    reached.and(requirement::judge_at_most(&args.at_most, &ratios))
}

async fn one_node(args: &Compare, time: Duration) -> anyhow::Result<Ratios> {
    let field = Field::start(args, time).await?;
    let mut ratios = Ratios::new();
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

async fn cycles(field: &Field, connections: usize) -> anyhow::Result<Ratios> {
    let title = format!("acquire + release, {connections} connections");
    let once = async |&target: &_| field.cycles(target, connections).await;
    let measured = measure(field, &title, Target::value_variants(), once).await?;
    let peers: [(_, &[_]); 5] = [
        ("etcd", &[Target::Etcd, Target::EtcdGrpc]),
        ("zookeeper", &[Target::Zookeeper]),
        ("redis", &[Target::Redis]),
        ("durable", &[Target::Durable]),
        ("constant", &[Target::Constant]),
    ];
    let named = |(name, ways)| against(&measured, &format!("{name}@{connections}"), ways);
    Ok(peers.into_iter().filter_map(named).collect())
}

/// Redis is absent: without a queue the client that releases takes the lock again.
async fn hot(field: &Field) -> anyhow::Result<Ratios> {
    let title = format!("one hot lock, {CONNECTIONS} waiters, handovers as cycles");
    let targets = [Target::Leasehold, Target::Etcd, Target::EtcdGrpc, Target::Zookeeper];
    let once = async |&target: &_| {
        drive::hot(target, &[field.addr(target)], CONNECTIONS, field.time).await
    };
    let measured = measure(field, &title, &targets, once).await?;
    let etcd = against(&measured, "hot", &[Target::Etcd, Target::EtcdGrpc]);
    Ok(etcd.into_iter().chain(against(&measured, "hot-zookeeper", &[Target::Zookeeper])).collect())
}

/// Measures and prints those of the targets that run.
async fn measure(
    field: &Field,
    title: &str,
    targets: &[Target],
    once: impl AsyncFnMut(&Target) -> anyhow::Result<Figures>,
) -> anyhow::Result<Measured> {
    let targets: Vec<_> = targets.iter().copied().filter(|&target| field.has(target)).collect();
    let runs = field.alternate(title, &targets, once).await?;
    let measured: Measured = targets.into_iter().zip(runs).collect();
    for (target, runs) in &measured {
        println!("{:<12} {}", target.name(), Figures::middle(runs));
    }
    Ok(measured)
}

/// The ratio to the fastest way of reaching a peer, if it was measured.
fn against(measured: &Measured, name: &str, ways: &[Target]) -> Option<(String, f64)> {
    let to = |way| Some(ratio(&measured[&Target::Leasehold], measured.get(way)?));
    Some((name.to_owned(), ways.iter().filter_map(to).reduce(f64::min)?))
}
