//! Measures what honest policies cost, and what a hostile one costs other resources.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::ValueEnum;
use leasehold_harness::{
    Client, Nodes, Relays, Server, Stop, ask, enforced, json, padded_guest, with,
};

use crate::drive::{self, Service};
use crate::figures::{Figures, Spread, alternate, median};
use crate::requirement::{self, Ratio, Requirement};
use crate::session::Target;

/// What is bound in front of the measured resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Bound {
    /// Nothing. It is the baseline.
    #[value(skip)]
    Nothing,
    /// `ttl-limits`, on other resources.
    Elsewhere,
    /// `ttl-limits`.
    BuiltIn,
    /// Four bindings of it.
    Four,
    /// One binding with five CEL rules.
    Rules,
    /// The Rust code of `ttl-limits`, as an upload.
    Uploaded,
    /// `client-quota`, with one count for all callers.
    Quota,
    /// A CEL rule that reads the time and the previous grant.
    Spacing,
}

impl Bound {
    /// How many policies a measured request passes.
    fn calls(self) -> u64 {
        match self {
            Self::Nothing | Self::Elsewhere => 0,
            Self::BuiltIn | Self::Rules | Self::Uploaded | Self::Quota | Self::Spacing => 1,
            Self::Four => 4,
        }
    }

    fn name(self) -> String {
        self.to_possible_value().map_or("none".to_owned(), |value| value.get_name().to_owned())
    }
}

/// The measured requests pass them all, so none is skipped.
const RULES: [&str; 5] = [
    "has(metadata.approver) || int(resource.split('/')[2]) <= 10000",
    "client_id.matches('^[a-z][a-z0-9-]+$')",
    "domain in ['payments', 'orders', 'bench'] && !resource.endsWith('/prod')",
    "now.getHours('Europe/Berlin') < 24",
    "ttl <= duration('10m') && load.client_held < 1000",
];
/// It always holds.
const SPACING: &str = "now - previous.ended >= duration('-1h')";
const HISTOGRAM: &str = "leasehold_policy_evaluation_seconds_bucket{";
/// The connections that work beside a hostile policy.
const CONNECTIONS_BESIDE: usize = 64;
/// The pause between two requests for `evil/**`.
const EVIL_PAUSE: Duration = Duration::from_millis(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server. The guests come from `plugins/build`.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// A build to measure in the same run. Its ratios start with `before-`.
    #[arg(long)]
    before: Option<PathBuf>,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    #[arg(long, value_delimiter = ',', default_values_t = [64, 256])]
    connections: Vec<usize>,
    /// What is compared with no policy [default: all, and a hostile policy].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Bound>,
    /// All connections wait for one lock, so a cycle is a hand-over. `rules` denies that lock.
    #[arg(long, requires = "only")]
    hot: bool,
    /// The workers share the Rust client with its defaults, instead of sending plain HTTP.
    #[arg(long)]
    rust_client: bool,
    /// Measure at the leader of three nodes with this round trip, instead of at one node.
    #[arg(long)]
    round_trip_ms: Option<u64>,
    /// Runs per contender, in alternating order.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// A ratio that must be reached: `built-in@64=0.8`.
    #[arg(long)]
    require: Vec<Requirement>,
    /// Fail if a hostile policy raises the P99 elsewhere by more than this factor.
    #[arg(long)]
    hostile_at_most: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let mut builds = vec![("", &*args.leasehold_bin)];
    builds.extend(args.before.as_deref().map(|binary| ("before-", binary)));
    for (_, binary) in &builds {
        ensure!(binary.is_file(), "{} is not a file", binary.display());
    }
    std::fs::create_dir_all(&args.dir)?;
    let mut ratios = Vec::new();
    for connections in &args.connections {
        ratios.extend(costs(args, &builds, *connections).await?);
    }
    println!("\ncycles relative to no policy, median of {} rounds", args.rounds);
    requirement::print(&ratios);
    let costs_met = requirement::judge(&args.require, &ratios);
    if args.only.is_empty() || args.hostile_at_most.is_some() {
        hostile(args).await?;
    }
    costs_met
}

/// Each build has a prefix for the names of its ratios.
async fn costs(
    args: &Args,
    builds: &[(&str, &Path)],
    connections: usize,
) -> anyhow::Result<Vec<Ratio>> {
    let chosen = if args.only.is_empty() { Bound::value_variants() } else { &args.only };
    let bounds = [&[Bound::Nothing], chosen].concat();
    let of_build =
        |(_, binary): &(_, _)| bounds.iter().map(|it| (*binary, *it)).collect::<Vec<_>>();
    let contenders: Vec<_> = builds.iter().flat_map(of_build).collect();
    let once = async |&(binary, bound): &_| cost(args, binary, bound, connections).await;
    let runs = alternate(&contenders, args.rounds.get(), once).await?;

    let mut ratios = Vec::new();
    for ((prefix, _), runs) in builds.iter().zip(runs.chunks(bounds.len())) {
        let figures = |runs: &[Run]| runs.iter().map(|it| it.figures.clone()).collect::<Vec<_>>();
        for (bound, own) in bounds.iter().zip(runs) {
            let name = format!("{prefix}{}@{connections}", bound.name());
            println!("{name:<20} {}", Figures::middle(&figures(own)));
            let commands = median(own.iter().map(|run| run.commands_in_commit));
            let evaluation_us = median(own.iter().map(|run| run.evaluation_p99_us));
            println!(
                "{:20} {commands:.0} commands in a commit, P99 of a call {evaluation_us:.0} µs",
                ""
            );
            if *bound != Bound::Nothing {
                ratios.push(Ratio::of_rates(name, &figures(own), &figures(&runs[0])));
            }
        }
    }
    Ok(ratios)
}

async fn hostile(args: &Args) -> anyhow::Result<()> {
    println!("\nother resources, while a policy refuses a stream of requests for evil/**");
    let once = async |&loops: &bool| beside(args, loops).await;
    let runs = alternate(&[false, true], args.rounds.get(), once).await?;
    println!("honest  {}\nlooping {}", Figures::middle(&runs[0]), Figures::middle(&runs[1]));
    let ratio = Spread::of_pairs(&runs[1], &runs[0], |run| run.p99.as_secs_f64());
    println!("P99 looping / honest {ratio}");
    let at_most = args.hostile_at_most.unwrap_or(f64::INFINITY);
    ensure!(ratio.median <= at_most, "that is more than {at_most}");
    Ok(())
}

fn bind(args: &Args, server: &Server, bound: Bound) {
    let pattern = if args.hot { "hot/**" } else { "bench/**" };
    let mut client = server.client();
    let limits = json!({"max_ttl_ms": 600_000});
    match bound {
        Bound::Nothing => {}
        Bound::Elsewhere => drop(client.enforce("limits", "ttl-limits", "other/**", limits)),
        Bound::BuiltIn | Bound::Four => {
            for nth in 0..bound.calls() {
                client.enforce(&format!("limits-{nth}"), "ttl-limits", pattern, limits.clone());
            }
        }
        Bound::Rules => drop(client.enforce("rules", "cel", pattern, json!({"rules": RULES}))),
        Bound::Quota => {
            let quota = enforced("client-quota", pattern, json!({"max_held": 100_000}));
            client.bind("quota", &with(quota, json!({"count_by": "pattern"}))).ok();
        }
        Bound::Spacing => {
            drop(client.enforce("rules", "cel", pattern, json!({"rules": [SPACING]})))
        }
        Bound::Uploaded => {
            client.upload("own", &padded_guest("ttl-limits", 1)).ok();
            client.enforce("limits", "own", pattern, limits);
        }
    }
}

async fn cycles(args: &Args, server: &Server, connections: usize) -> anyhow::Result<Figures> {
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    let target = if args.rust_client { Target::Client } else { Target::Leasehold };
    let service = Service::by(target, server);
    match args.hot {
        true => service.hot(connections, time).await,
        false => service.cycles(connections, time).await,
    }
}

struct Run {
    figures: Figures,
    commands_in_commit: f64,
    /// The bound of a bucket.
    evaluation_p99_us: f64,
}

async fn cost(args: &Args, binary: &Path, bound: Bound, connections: usize) -> anyhow::Result<Run> {
    let Some(ms) = args.round_trip_ms else {
        return cost_at(
            args,
            &Server::builder(binary).inside(&args.dir).start(),
            bound,
            connections,
        )
        .await;
    };
    let relays = Relays::start(3, Duration::from_millis(ms));
    let cluster = Nodes::of(binary).all_inside(&args.dir).behind(&relays).start(3);
    cost_at(args, cluster.node(cluster.leader()), bound, connections).await
}

async fn cost_at(
    args: &Args,
    server: &Server,
    bound: Bound,
    connections: usize,
) -> anyhow::Result<Run> {
    bind(args, server, bound);
    let which = || format!("with {} on {connections}", bound.name());
    let last_token =
        || server.client().get("/v1/stats").ok()["last_token"].as_u64().context("no token");
    let token_before = last_token()?;
    let figures = cycles(args, server, connections).await.with_context(which)?;
    let grants = last_token()? - token_before;
    let metrics = server.client().get("/metrics");
    let verdicts = metrics.total("leasehold_policy_evaluations_total", &[]);
    // A waiter may be evaluated once more at its turn, and a combined call when it continues alone.
    let at_arrival = grants * bound.calls();
    let at_turn = if args.hot { at_arrival } else { 0 };
    let alone = if args.rust_client { at_arrival } else { 0 };
    ensure!(
        (at_arrival..=at_arrival + at_turn + alone).contains(&verdicts),
        "{verdicts} verdicts for {grants} grants"
    );
    let batches = |series| metrics.metric(&format!("leasehold_batch_commands_{series}")) as f64;
    let p99 = if verdicts > 0 { p99_seconds(&String::from_utf8_lossy(&metrics.body)) } else { 0.0 };
    Ok(Run {
        figures,
        commands_in_commit: batches("sum") / batches("count"),
        evaluation_p99_us: p99 * 1e6,
    })
}

/// The lowest bucket bound that covers 99 % of all evaluations. Infinite if none does.
fn p99_seconds(metrics: &str) -> f64 {
    let parse = |line: &str| {
        let (_, rest) = line.strip_prefix(HISTOGRAM)?.rsplit_once("le=\"")?;
        let (bound, count) = rest.split_once("\"} ")?;
        Some((bound.parse().ok()?, count.parse().ok()?))
    };
    let buckets: Vec<(f64, u64)> = metrics.lines().filter_map(parse).collect();
    let up_to = |bound| buckets.iter().filter(|it| it.0 == bound).map(|it| it.1).sum::<u64>();
    let covers = |bound: &f64| up_to(*bound) * 100 >= up_to(f64::INFINITY) * 99;
    buckets.iter().map(|bucket| bucket.0).filter(covers).fold(f64::INFINITY, f64::min)
}

async fn beside(args: &Args, loops: bool) -> anyhow::Result<Figures> {
    let server = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    bind(args, &server, Bound::BuiltIn);
    let (policy, settings, status) = match loops {
        true => ("hostile", json!({"does": "loop"}), 503),
        false => ("required-metadata", json!({"keys": ["ticket"]}), 403),
    };
    let mut client = server.client();
    client.push(policy);
    client.enforce("evil", policy, "evil/**", settings);
    let stop = Arc::new(Stop::default());
    let (stopping, shared) = (stop.on_drop(), Arc::clone(&stop));
    let evil = std::thread::spawn(move || provoke(client, status, &shared));
    let figures = cycles(args, &server, CONNECTIONS_BESIDE).await?;
    drop(stopping);
    evil.join().map_err(|_| anyhow!("the client of evil/** panicked"))??;
    Ok(figures)
}

/// Begins after the warm-up, so that the calls before the quarantine are measured too.
fn provoke(mut client: Client, status: u16, stop: &Stop) -> anyhow::Result<()> {
    stop.wait(drive::WARM_UP);
    while !stop.wait(EVIL_PAUSE) {
        let answer = client.acquire(&ask("evil/lock", "evil", 60_000));
        ensure!(answer.status == status, "evil/lock: {answer}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_is_taken_over_all_policies() {
        let mut text = String::new();
        for (policy, counts) in [("a", [100, 100, 100]), ("b", [90, 98, 100])] {
            for (bound, count) in ["0.1", "0.2", "+Inf"].iter().zip(counts) {
                text += &format!("{HISTOGRAM}policy=\"{policy}\",le=\"{bound}\"}} {count}\n");
            }
        }
        assert_eq!(p99_seconds(&text), 0.2);
        assert_eq!(p99_seconds(""), f64::INFINITY);
    }
}
