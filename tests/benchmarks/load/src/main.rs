//! The load generator. It compares by ratios measured on one machine in one run.

#![allow(clippy::print_stdout)]
// Some helpers serve only etcd. CI lints the build that has its client.
#![cfg_attr(not(feature = "etcd"), allow(dead_code))]

mod access;
mod compare;
mod connection;
mod constant;
mod dashboard;
mod drive;
#[cfg_attr(not(feature = "etcd"), path = "etcd/absent.rs")]
mod etcd;
mod failover;
mod figures;
mod guard;
mod instructions;
mod leasehold;
mod metrics;
mod million;
mod overload;
mod peers;
mod plain_log;
mod policies;
mod proxy;
mod reads;
mod redis;
mod referee;
mod requirement;
mod session;
mod shipped;
mod storm;
mod style;
mod trial;
mod versus;
mod watchers;
mod week;
mod zookeeper;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::drive::{Load, Service};
use crate::requirement::Requirement;
use crate::session::Target;

/// As in the server, or the constant servers would be no upper bound.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WITHOUT_ETCD: &str =
    "this build lacks etcd's client: install protoc, and build with `--features etcd`";

#[derive(Debug, Parser)]
#[command(version, about = "Measures lock services")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Acquire and release, each connection on a resource of its own.
    Cycles(Drive),
    /// Acquire with a wait and release, all connections on one resource.
    Hot(Drive),
    /// Serve constant answers with the HTTP stack that Leasehold uses.
    Constant {
        /// Where to listen.
        #[arg(long, default_value = "127.0.0.1:0")]
        listen: SocketAddr,
        /// Answer only after a group commit to a file in this directory.
        #[arg(long)]
        sync_in: Option<PathBuf>,
    },
    /// Compare with etcd, ZooKeeper, Redis and the limits of the machine, on one node and three.
    Compare(compare::Args),
    /// Measure the time from a kill -9 of the leader to the next grant.
    Failover(failover::Args),
    /// Measure acquires and renewals while many leases expire at once.
    Storm(storm::Args),
    /// Measure restart time, memory and speed of a node with a million locks.
    Million(Million),
    /// Compare fenced and unfenced writes to PostgreSQL and Redis.
    Guard(Guard),
    /// Compare writes to nginx with and without the fence proxy.
    Proxy(Proxy),
    /// Compare cycles with and without watchers of other resources.
    Watchers(watchers::Args),
    /// Time the pages on a full node, and compare cycles with and without open dashboards.
    Dashboard(dashboard::Args),
    /// Time the pages for long periods of a full journal.
    Week(week::Args),
    /// Time a scrape of a full node, and compare cycles with and without scraping.
    Metrics(metrics::Args),
    /// Measure what policies cost, and what a hostile one costs other resources.
    Policies(policies::Args),
    /// Measure what TLS and credentials cost.
    Access(access::Args),
    /// Overload nodes with a slowed disk or network in an open loop.
    Overload(overload::Args),
    /// Compare two builds of the server, or of server and client, in alternated pairs.
    Versus(versus::Args),
    /// Count the instructions and allocations of a cycle with Callgrind.
    Instructions(instructions::Args),
}

#[derive(Debug, clap::Args)]
struct Drive {
    /// What listens at the address.
    #[arg(long, value_enum)]
    target: Target,
    /// One node, or all of a cluster.
    #[arg(long, required = true, value_delimiter = ',')]
    addr: Vec<SocketAddr>,
    /// The server's processes, to print their CPU time.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// The workers yield while they hold their lock. Waiters on one lock always do.
    #[arg(long = "yield")]
    yields: bool,
    /// Print the figures as JSON.
    #[arg(long)]
    json: bool,
}

impl Drive {
    async fn run(&self, load: Load) -> anyhow::Result<()> {
        let service = Service::new(self.target, self.addr.clone(), self.pid.clone());
        let time = Duration::try_from_secs_f64(self.seconds)?;
        let figures = service.yielding(self.yields).measure(load, time).await?;
        let line = if self.json { serde_json::to_string(&figures)? } else { figures.to_string() };
        println!("{line}");
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
struct Million {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    #[arg(long, default_value_t = 1_000_000)]
    locks: u64,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// Fail unless it is ready within this many seconds after a kill.
    #[arg(long)]
    ready_within: Option<f64>,
    /// Fail if resident memory exceeds this many MiB.
    #[arg(long)]
    memory_below: Option<u64>,
    /// Fail if a cycle takes more than this many times that of an empty node.
    #[arg(long)]
    slower_at_most: Option<f64>,
    /// Fail if a read takes more than this many times what it takes on a node with 1,000 locks.
    #[arg(long)]
    reads_at_most: Option<f64>,
}

#[derive(Debug, clap::Args)]
struct Guard {
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    connections: Vec<usize>,
    /// Runs per contender. Many short pairs cancel noise best.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// A ratio that must be reached: `guard@16=0.85`, or `guard=0.85` at every number of
    /// connections.
    #[arg(long)]
    require: Vec<Requirement>,
}

#[derive(Debug, clap::Args)]
struct Proxy {
    /// A build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// Its ratios are called `proxy@1`, `proxy@16`.
    #[command(flatten)]
    measure: Guard,
}

fn main() -> anyhow::Result<()> {
    match Args::parse().command {
        Command::Constant { listen, sync_in } => constant::serve(listen, sync_in.as_deref()),
        Command::Storm(args) => storm::run(&args),
        // One thread leaves the other cores to the server.
        command => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(run(command)),
    }
}

async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Cycles(args) => args.run(Load::Cycles { workers: args.connections }).await?,
        Command::Hot(args) => args.run(Load::Hot { workers: args.connections }).await?,
        Command::Compare(args) => compare::run(&args).await?,
        Command::Million(args) => million::run(&args).await?,
        Command::Guard(args) => guard::run(&args).await?,
        Command::Proxy(args) => proxy::run(&args).await?,
        Command::Watchers(args) => watchers::run(&args).await?,
        Command::Week(args) => week::run(&args).await?,
        Command::Dashboard(args) => dashboard::run(&args).await?,
        Command::Metrics(args) => metrics::run(&args).await?,
        Command::Policies(args) => policies::run(&args).await?,
        Command::Overload(args) => overload::run(&args).await?,
        Command::Access(args) => access::run(&args).await?,
        Command::Versus(args) => versus::run(&args).await?,
        Command::Instructions(args) => instructions::run(&args).await?,
        Command::Failover(args) => failover::run(&args).await?,
        Command::Constant { .. } | Command::Storm(_) => {
            unreachable!("they need no runtime of ours")
        }
    }
    Ok(())
}
