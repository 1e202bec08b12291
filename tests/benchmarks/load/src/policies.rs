//! Measures what honest policies cost, and what a hostile one costs other resources.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use leasehold_harness::{Client, Server, Stop, ask, guest, json};

use crate::drive::{self, Service};
use crate::figures::{Figures, Spread, alternate, ratio};

/// What is bound in front of the measured resources.
#[derive(Debug, Clone, Copy)]
enum Bound {
    /// So many bindings of `ttl-limits`.
    Limits(u32),
    /// One binding with [`RULES`].
    Rules,
}

impl Bound {
    fn count(self) -> u32 {
        match self {
            Self::Limits(count) => count,
            Self::Rules => 1,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Limits(count) => format!("{count} bound"),
            Self::Rules => format!("{} rules", RULES.len()),
        }
    }
}

/// The first is the baseline.
const CHAINS: [Bound; 4] = [Bound::Limits(0), Bound::Limits(1), Bound::Limits(4), Bound::Rules];
/// The measured requests pass them all, so none is skipped.
const RULES: [&str; 5] = [
    "has(metadata.approver) || int(resource.split('/')[2]) <= 10000",
    "client_id.matches('^w[0-9]+$')",
    "domain in ['payments', 'orders', 'bench'] && !resource.endsWith('/prod')",
    "now.getHours('Europe/Berlin') < 24",
    "ttl <= duration('10m') && load.client_held < 100",
];
const HISTOGRAM: &str = "leasehold_policy_evaluation_seconds_bucket{";
/// The pause between two requests for `evil/**`.
const EVIL_PAUSE: Duration = Duration::from_millis(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server. The guests come from `plugins/build`.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Runs per contender, in alternating order.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// Fail if a policy adds more than this many percent to the CPU time of a cycle.
    #[arg(long)]
    cpu_percent_at_most: Option<f64>,
    /// The same for the binding with five CEL rules.
    #[arg(long)]
    rules_cpu_percent_at_most: Option<f64>,
    /// Fail if the P99 of one evaluation is above this many microseconds.
    #[arg(long)]
    evaluation_us_at_most: Option<f64>,
    /// Fail if a hostile policy raises the P99 elsewhere by more than this factor.
    #[arg(long)]
    hostile_at_most: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(args.leasehold_bin.is_file(), "{} is not a file", args.leasehold_bin.display());
    std::fs::create_dir_all(&args.dir)?;
    let mut missed = 0;
    let mut report = |what: &str, value: Spread, most: Option<f64>| {
        let verdict = most.map_or(String::new(), |most| {
            let met = value.median <= most;
            missed += usize::from(!met);
            format!("  at most {most}: {}", if met { "met" } else { "MISSED" })
        });
        println!("    {what:<40} {value}{verdict}");
    };

    let rounds = args.rounds.get();
    println!("acquire + release, {} connections, median of {rounds} rounds", args.connections);
    let runs = alternate(&CHAINS, rounds, async |&bound| cost(args, bound).await).await?;
    let (base, _): (Vec<_>, Vec<_>) = runs[0].iter().cloned().unzip();
    for (bound, own) in CHAINS.into_iter().zip(runs) {
        let count = bound.count();
        let (own, evaluation_us): (Vec<_>, Vec<_>) = own.into_iter().unzip();
        println!("{} {}", bound.name(), Figures::middle(&own));
        if count > 0 {
            report("cycles, relative to none", ratio(&own, &base), None);
            let added = |(run, base): (&Figures, &Figures)| {
                (run.server_us() / base.server_us() - 1.0) * 100.0 / f64::from(count)
            };
            let each = Spread::of(own.iter().zip(&base).map(added));
            let at_most = match bound {
                Bound::Limits(_) => args.cpu_percent_at_most,
                Bound::Rules => args.rules_cpu_percent_at_most,
            };
            report("CPU time that each policy adds, %", each, at_most);
            let p99 = Spread::of(evaluation_us);
            report("P99 of an evaluation, µs (bucket bound)", p99, args.evaluation_us_at_most);
        }
    }

    println!("\nother resources, while a policy refuses a stream of requests for evil/**");
    let runs = alternate(&[false, true], rounds, async |&loops| beside(args, loops).await).await?;
    println!("honest  {}\nlooping {}", Figures::middle(&runs[0]), Figures::middle(&runs[1]));
    let ratio = Spread::of_pairs(&runs[1], &runs[0], |run| run.p99.as_secs_f64());
    report("P99 looping / honest", ratio, args.hostile_at_most);
    ensure!(missed == 0, "{missed} requirements missed");
    Ok(())
}

fn start(args: &Args, bound: Bound) -> Server {
    let server = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let mut client = server.client();
    let Bound::Limits(count) = bound else {
        client.enforce("rules", "cel", "bench/**", json!({"rules": RULES}));
        return server;
    };
    for name in (0..count).map(|n| format!("limits-{n}")) {
        client.upload(&name, &guest("ttl-limits")).ok();
        client.enforce(&name, &name, "bench/**", json!({"max_ttl_ms": 600_000}));
    }
    server
}

async fn cycles(args: &Args, server: &Server) -> anyhow::Result<Figures> {
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    Service::of(server).cycles(args.connections, time).await
}

/// Returns the figures of one run, and the P99 of its evaluations in microseconds.
async fn cost(args: &Args, bound: Bound) -> anyhow::Result<(Figures, f64)> {
    let server = start(args, bound);
    let figures = cycles(args, &server).await?;
    let mut client = server.client();
    let grants = client.get("/v1/stats").ok()["last_token"].as_u64().context("no token")?;
    let metrics = client.get("/metrics");
    let verdicts = metrics.total("leasehold_policy_evaluations_total", &[]);
    ensure!(
        verdicts == grants * u64::from(bound.count()),
        "{verdicts} verdicts for {grants} grants"
    );
    let evaluation_us = p99_seconds(&String::from_utf8_lossy(&metrics.body)) * 1e6;
    Ok((figures, evaluation_us.round()))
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
    let server = start(args, Bound::Limits(1));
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
    let figures = cycles(args, &server).await?;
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
