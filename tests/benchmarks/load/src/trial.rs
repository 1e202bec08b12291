//! A short trial finds the style in which a peer is at its best. Its runs count for no figure.

use std::time::Duration;

use anyhow::Context as _;

use crate::drive::{Load, Service};
use crate::figures::{Figures, alternate};
use crate::session::Target;
use crate::style::{Recipe, Style};

/// From one that all workers share to one for each.
const CONNECTIONS: [usize; 3] = [1, 8, 64];
/// The better run counts, so that one stall cannot eliminate a style.
const ROUNDS: usize = 2;
/// Enough for several cycles at the longest distance.
pub(crate) const RUN_MAX: Duration = Duration::from_millis(750);

/// Returns the service in its fastest style for this load.
pub(crate) async fn fastest(
    service: Service,
    load: Load,
    time: Duration,
) -> anyhow::Result<Service> {
    let styles = styles(load.workers(), recipes(service.target, load));
    if styles.len() <= 1 {
        return Ok(service);
    }
    let in_style = |style: Style| Service { style, ..service.clone() };
    let once = async |style: &Style| in_style(*style).measure(load, time.min(RUN_MAX)).await;
    // In closed loops the mean gives the rate, also where a run has too few cycles to count them.
    let mean_us = |run: &Figures| run.mean.as_secs_f64() * 1e6;
    let style = cheapest(service.target, &styles, once, mean_us).await?;
    Ok(in_style(style))
}

/// Tries each style, prints its cost, and returns the cheapest.
pub(crate) async fn cheapest<T>(
    target: Target,
    styles: &[Style],
    once: impl AsyncFnMut(&Style) -> anyhow::Result<T>,
    cost_us: impl Fn(&T) -> f64,
) -> anyhow::Result<Style> {
    let runs = alternate(styles, ROUNDS, once).await?;
    let mut costs = Vec::new();
    for (&style, runs) in styles.iter().zip(&runs) {
        let cost = runs.iter().map(&cost_us).fold(f64::INFINITY, f64::min);
        println!("  trial of {:<10} {cost:>9.1} µs a cycle   {style}", target.name());
        costs.push((style, cost));
    }
    let best = costs.into_iter().min_by(|a, b| a.1.total_cmp(&b.1));
    Ok(best.context("a trial without a style")?.0)
}

/// Each recipe on each number of connections that the workers can use.
pub(crate) fn styles(workers: usize, recipes: &[Recipe]) -> Vec<Style> {
    let shared = CONNECTIONS.into_iter().filter(|&count| count < workers);
    let mut styles = Vec::new();
    for connections in shared.map(Some).chain([None]) {
        styles.extend(recipes.iter().map(|&recipe| Style { connections, recipe }));
    }
    styles
}

/// The sound ways to lock that a trial chooses from.
fn recipes(target: Target, load: Load) -> &'static [Recipe] {
    match (target, load) {
        (Target::Etcd, Load::Cycles { .. } | Load::Steady { .. } | Load::Scattered { .. }) => {
            &[Recipe::LockService, Recipe::Transaction]
        }
        // The lock service takes one lock a request, and a transaction cannot wait.
        (Target::Etcd, Load::Batches { .. }) => &[Recipe::Transaction],
        (Target::Etcd, Load::Hot { .. }) => &[Recipe::LockService],
        (Target::Redis, _) => &[Recipe::Script, Recipe::Transaction],
        (Target::RedisPlain, _) => &[Recipe::SetNx],
        (Target::Zookeeper, _) => &[Recipe::EphemeralNode],
        // Over HTTP/1.1, each worker needs its own connection.
        (Target::Leasehold | Target::Durable | Target::Constant, _) => &[],
        // It is measured with its defaults.
        (Target::Client | Target::Uncombined, _) => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_style_has_more_connections_than_workers() {
        let connections = |workers| -> Vec<_> {
            styles(workers, &[Recipe::Script]).iter().map(|style| style.connections).collect()
        };
        assert_eq!(connections(1), [None]);
        assert_eq!(connections(8), [Some(1), None]);
        assert_eq!(connections(64), [Some(1), Some(8), None]);
    }

    #[tokio::test]
    async fn the_cheapest_style_wins_despite_a_stall() {
        let styles = styles(64, recipes(Target::Etcd, Load::Cycles { workers: 64 }));
        let best = Style { connections: Some(8), recipe: Recipe::Transaction };
        let mut costs_of_best = [900.0, 1.0].into_iter();
        let once = async |style: &Style| {
            if *style == best { costs_of_best.next().context("a third run") } else { Ok(2.0) }
        };
        let chosen = cheapest(Target::Etcd, &styles, once, |cost: &f64| *cost).await;
        assert_eq!(chosen.expect("a style"), best);
    }
}
