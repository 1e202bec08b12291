//! Measures the cost of a fence: the same write with and without it, in alternated rounds.

mod postgres;
mod redis;

use std::time::Duration;

use anyhow::Context as _;

use crate::Guard;
use crate::drive::{Writer, closed_loops};
use crate::figures::{self, Figures};
use crate::requirement::{self, Ratio};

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
    requirement::print(&ratios);
    ratios.extend(lowest(&ratios));
    requirement::judge(&args.require, &ratios)
}

/// Returns each way's ratio to the baseline at each connection count.
async fn beside<S: Store>(store: &S, title: &str, args: &Guard) -> anyhow::Result<Vec<Ratio>> {
    let mut ratios = Vec::new();
    for &connections in &args.connections {
        let measured = measure_ways(store, title, connections, args).await?;
        for ((name, _), runs) in S::WAYS.iter().zip(&measured).skip(1) {
            ratios.push(Ratio::of_rates(format!("{name}@{connections}"), runs, &measured[0]));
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
        closed_loops(writers, &[], time).await.with_context(|| format!("{title}: {name}"))
    })
    .await?;
    println!("\n{title}, {connections} at once, median of {} rounds", args.rounds);
    for ((name, _), runs) in S::WAYS.iter().zip(&measured) {
        println!("{name:<17} {}", Figures::middle(runs));
    }
    Ok(measured)
}

/// `guard` stands for the lowest of all `guard@N`.
fn lowest(ratios: &[Ratio]) -> Vec<Ratio> {
    let mut lowest: Vec<Ratio> = Vec::new();
    for Ratio { name, spread, .. } in ratios {
        let name = name.split('@').next().unwrap_or(name);
        match lowest.iter_mut().find(|known| known.name == name) {
            Some(known) if spread.median < known.spread.median => known.spread = *spread,
            Some(_) => {}
            None => lowest.push(Ratio::new(name, *spread)),
        }
    }
    lowest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Spread;

    #[test]
    fn a_name_without_a_number_stands_for_the_lowest() {
        let ratios = [("guard@1", 0.9), ("guard@16", 0.8), ("redis@1", 1.0)];
        let ratios = ratios.map(|(name, ratio)| Ratio::new(name, Spread::of([ratio])));
        let lowest = lowest(&ratios).into_iter().map(|it| (it.name, it.spread.median));
        assert_eq!(
            lowest.collect::<Vec<_>>(),
            [("guard".to_owned(), 0.8), ("redis".to_owned(), 1.0)]
        );
    }
}
