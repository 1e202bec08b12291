//! Compares two builds or cache sizes in alternated pairs: throughput, latency and CPU time.

mod cases;
mod hardships;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_harness::{Cluster, Nodes, Relays, Server, json, slow_sync};
use tempfile::TempDir;

use self::cases::{Case, Part, ROUND_TRIP, SLOW_SYNC_MS, Site};
use self::hardships::{BusyCores, CpuLimit};
use crate::drive::{self, Load, Service};
use crate::figures::{Figures, Spread, alternate, median};
use crate::peers;
use crate::requirement::{self, Ratio, Requirement};
use crate::session::Target;

type Pick = fn(&Figures) -> f64;

/// Each with its title and the suffix of its ratio.
const FIGURES: [(&str, &str, Pick); 4] = [
    ("cycles/s", "", |run| run.per_second),
    ("CPU µs/cycle", "-cpu", Figures::server_us),
    ("P50 µs", "-p50", |run| run.p50.as_secs_f64() * 1e6),
    ("P99 µs", "-p99", |run| run.p99.as_secs_f64() * 1e6),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The baseline build of the server.
    #[arg(long)]
    before: PathBuf,
    /// The build to compare with it.
    #[arg(long)]
    after: PathBuf,
    /// This program, built with the baseline's Rust client. It drives the baseline in the part `client`.
    /// Without it, both servers get today's client.
    #[arg(long, conflicts_with = "names")]
    before_load: Option<PathBuf>,
    /// The `--cache-bytes` of the baseline.
    #[arg(long)]
    before_cache_bytes: Option<u64>,
    /// The `--cache-bytes` of the other build.
    #[arg(long)]
    after_cache_bytes: Option<u64>,
    /// The parts to measure. All but `client` send plain HTTP.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "http")]
    only: Vec<Part>,
    /// Measure only 64 workers of the Rust client that lock this many names at random. The caches
    /// fill only in long runs, such as `--seconds 30`.
    #[arg(long, conflicts_with = "only")]
    names: Option<NonZeroUsize>,
    /// The workers of the Rust client release a lock at once, instead of yielding while they hold it.
    /// Waiters on one lock always yield.
    #[arg(long)]
    no_yield: bool,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Pairs of runs per case.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// A ratio that must be reached: `client@64=1.4`.
    #[arg(long)]
    require: Vec<Requirement>,
    /// A ratio that must not be exceeded: `steady-cpu@500=2`, `busy-p99@1=1.05`.
    #[arg(long)]
    at_most: Vec<Requirement>,
}

struct Build<'a> {
    server: &'a Path,
    /// The load generator that has its Rust client.
    generator: &'a Path,
    /// The server's `--cache-bytes`, if that is not the default.
    cache_bytes: Option<u64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let this = std::env::current_exe()?;
    let before_load = args.before_load.as_deref().unwrap_or(&this);
    let builds = [
        Build {
            server: &args.before,
            generator: before_load,
            cache_bytes: args.before_cache_bytes,
        },
        Build { server: &args.after, generator: &this, cache_bytes: args.after_cache_bytes },
    ];
    for (side, Build { server, generator, .. }) in ["before", "after"].iter().zip(&builds) {
        for binary in [server, generator] {
            ensure!(binary.is_file(), "{} is not a file", binary.display());
        }
        let (server, generator) = (peers::version(server)?, peers::version(generator)?);
        println!("{side}: {server}, and the Rust client of {generator}");
    }
    std::fs::create_dir_all(&args.dir)?;
    let cases = match args.names {
        Some(names) => vec![Case::scattered(names.get())],
        None => args.only.iter().flat_map(|part| part.cases()).collect(),
    };
    let mut ratios = Vec::new();
    for case in cases {
        let once = async |build: &Build<'_>| measure(args, build, case).await;
        let runs = alternate(&builds, args.rounds.get(), once).await?;
        let yielding = if yields(args, case) { ", yielding" } else { "" };
        println!("\nacquire + release, {case}{yielding}, median of {} pairs", args.rounds);
        println!("{:>24} {:>10}   after/before (range)", "before", "after");
        for (title, suffix, pick) in FIGURES {
            let [before, after] = [0, 1].map(|build| median(runs[build].iter().map(pick)));
            let (name, ratio) = (case.name(suffix), Spread::of_pairs(&runs[1], &runs[0], pick));
            println!("{title:<13} {before:>10.1} {after:>10.1}   {ratio}   {name}");
            ratios.push(Ratio::new(name, ratio));
        }
    }
    let reached = requirement::judge(&args.require, &ratios);
    reached.and(requirement::judge_at_most(&args.at_most, &ratios))
}

fn yields(args: &Args, case: Case) -> bool {
    matches!(case.load, Load::Hot { .. }) || (case.has_rust_client && !args.no_yield)
}

/// One run. Each has a new server, so none inherits background work.
async fn measure(args: &Args, build: &Build<'_>, case: Case) -> anyhow::Result<Figures> {
    let mut one = Server::builder(build.server).inside(&args.dir);
    let mut nodes = Nodes::of(build.server).all_inside(&args.dir);
    if let Some(bytes) = build.cache_bytes {
        one = one.flag("--cache-bytes", bytes);
        nodes = nodes.flag("--cache-bytes", bytes);
    }
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let drive = async |service: Service| {
        let service = service.yielding(yields(args, case));
        match (service.target, case.load) {
            (Target::Client, Load::Cycles { .. } | Load::Hot { .. }) => {
                drive_by(build.generator, &service, case.load, time)
            }
            _ => service.measure(case.load, time).await,
        }
    };
    let target = if case.has_rust_client { Target::Client } else { Target::Leasehold };
    let on = async |server: &Server| drive(Service::by(target, server)).await;
    match case.site {
        Site::OneNode => on(&one.start()).await,
        Site::Policy => {
            let server = one.start();
            server.client().enforce(
                "limits",
                "ttl-limits",
                "bench/**",
                json!({"max_ttl_ms": 600_000}),
            );
            let figures = on(&server).await?;
            let verdicts =
                server.client().get("/metrics").total("leasehold_policy_evaluations_total", &[]);
            ensure!(verdicts > 0, "the policy was not evaluated");
            Ok(figures)
        }
        Site::ThreeNodes => drive(service_of(target, &nodes.start(3))).await,
        Site::Distant => {
            let relays = Relays::start(3, ROUND_TRIP);
            let cluster = nodes.behind(&relays).start(3);
            drive(service_of(target, &cluster)).await
        }
        Site::Busy => {
            let server = one.start();
            let _busy = BusyCores::start()?;
            on(&server).await
        }
        Site::Limited => {
            let limit = CpuLimit::create()?;
            let server = one.through(limit.wrapper()).start();
            on(&server).await
        }
        Site::SlowDisk => {
            let tools = TempDir::new()?;
            let (library, delay) = (slow_sync(tools.path()), tools.path().join("delay"));
            std::fs::write(&delay, SLOW_SYNC_MS.to_string())?;
            let server = one.env("LD_PRELOAD", &library).env("SLOW_SYNC_FILE", &delay).start();
            on(&server).await
        }
    }
}

/// The Rust client gets all nodes and finds the leader. Plain HTTP goes to the leader.
fn service_of(target: Target, cluster: &Cluster) -> Service {
    let nodes = || cluster.up().into_iter().map(|id| cluster.node(id));
    let addrs = match target {
        Target::Client => nodes().map(Server::addr).collect(),
        _ => vec![cluster.node(cluster.leader()).addr()],
    };
    Service::new(target, addrs, nodes().map(Server::pid).collect())
}

/// Runs the load in a build of this program, because a program has only one version of the client. That
/// goes for both sides, so that they start alike. It may block: nothing else runs meanwhile.
fn drive_by(
    generator: &Path,
    service: &Service,
    load: Load,
    time: Duration,
) -> anyhow::Result<Figures> {
    let mut command = Command::new(generator);
    command.arg(if matches!(load, Load::Hot { .. }) { "hot" } else { "cycles" });
    command.args(["--json", "--target", service.target.name()]);
    command.args(service.addrs.iter().map(|addr| format!("--addr={addr}")));
    command.args(service.pids.iter().map(|pid| format!("--pid={pid}")));
    command.arg(format!("--connections={}", load.workers()));
    command.arg(format!("--seconds={}", time.as_secs_f64()));
    command.args(service.yields.then_some("--yield"));
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{} ended with {}", generator.display(), output.status);
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("{} printed no figures", generator.display()))
}
