//! Measures the cost of a fence: the same write with and without it, in alternated rounds.

mod postgres;
mod redis;

use std::time::Duration;

use anyhow::Context as _;

use crate::drive::{Writer, closed_loops};
use crate::figures::{self, Figures, ratio};
use crate::{Guard, requirement};

/// A store and the ways to write to it. The first way is the baseline.
pub(crate) trait Store {
    type Way: Copy + 'static;
    type Writer: Writer;

    /// The ways with their names, which also name the ratios.
    const WAYS: &[(&str, Self::Way)];

    async fn open(&self, way: Self::Way, connection: usize) -> anyhow::Result<Self::Writer>;
}

pub(crate) async fn run(args: &Guard) -> anyhow::Result<()> {
    let mut ratios = Vec::new();
    let transactions = postgres::Transactions::start(args).await?;
    ratios.extend(beside(&transactions, "PostgreSQL, a read and a write", args).await?);
    let pipelined = postgres::Pipelined(transactions);
    ratios.extend(beside(&pipelined, "PostgreSQL, the write alone in one flight", args).await?);
    drop(pipelined);
    let redis = redis::Library::start().await?;
    ratios.extend(beside(&redis, "Redis, one SET", args).await?);

    println!("\nratios of throughput, each to the same write without a fence");
    for (what, ratio) in &ratios {
        println!("{what:<20} {ratio:>6.2}");
    }
    ratios.extend(lowest(&ratios));
    requirement::judge(&args.require, &ratios)
}

/// Returns each way's ratio to the baseline at each connection count.
async fn beside<S: Store>(
    store: &S,
    title: &str,
    args: &Guard,
) -> anyhow::Result<Vec<(String, f64)>> {
    let mut ratios = Vec::new();
    for &connections in &args.connections {
        let measured = measure_ways(store, title, connections, args).await?;
        for ((name, _), runs) in S::WAYS.iter().zip(&measured).skip(1) {
            ratios.push((format!("{name}@{connections}"), ratio(runs, &measured[0])));
        }
    }
    Ok(ratios)
}

/// Measures all ways in alternated rounds, prints the medians and returns each way's runs.
pub(crate) async fn measure_ways<S: Store>(
    store: &S,
    title: &str,
    connections: usize,
    args: &Guard,
) -> anyhow::Result<Vec<Vec<Figures>>> {
    let time = Duration::from_secs_f64(args.seconds);
    let measured = figures::alternate(S::WAYS, args.rounds, async |&(name, way)| {
        let mut writers = Vec::new();
        for connection in 0..connections {
            writers.push(store.open(way, connection).await?);
        }
        closed_loops(writers, time).await.with_context(|| format!("{title}: {name}"))
    })
    .await?;
    println!("\n{title}, {connections} at once, median of {} rounds", args.rounds);
    for ((name, _), runs) in S::WAYS.iter().zip(&measured) {
        println!("{name:<17} {}", Figures::middle(runs));
    }
    Ok(measured)
}

/// `guard` stands for the lowest of all `guard@N`.
fn lowest(ratios: &[(String, f64)]) -> Vec<(String, f64)> {
    let mut lowest: Vec<(String, f64)> = Vec::new();
    for (what, ratio) in ratios {
        let name = what.split('@').next().unwrap_or(what);
        match lowest.iter_mut().find(|(known, _)| known == name) {
            Some((_, least)) => *least = least.min(*ratio),
            None => lowest.push((name.to_owned(), *ratio)),
        }
    }
    lowest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_number_stands_for_the_lowest() {
        let ratios = [("guard@1", 0.9), ("guard@16", 0.8), ("redis@1", 1.0)];
        let ratios = ratios.map(|(name, ratio)| (name.to_owned(), ratio));
        assert_eq!(lowest(&ratios), [("guard".to_owned(), 0.8), ("redis".to_owned(), 1.0)]);
    }
}
