//! The overview: whether the service is healthy now, and where to look next.

use super::cluster::{Quorum, warnings};
use super::prelude::*;
use crate::chart::{Unit, sparkline};
use wire::{ClusterStatus, Percentiles, Performance, RefusalKind, Refusals, Severity};

/// The most locks that the page lists.
const ROWS: usize = 5;
/// Above this many contended locks, the list is in the order of names.
const SORTED_MAX: u64 = 500;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cx: &'a Context<'a>,
    attention: Block<wire::Attention<'a>>,
    cluster: Block<ClusterStatus<'a>>,
    performance: Block<Performance>,
    refusals: Block<Refusals>,
    contended: Block<wire::Page<'a, wire::LockSummary<'a>>>,
}

struct Health {
    tone: &'static str,
    title: &'static str,
    concerns: Vec<String>,
}

struct Tile {
    label: &'static str,
    href: &'static str,
    value: Option<String>,
    trend: String,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let own = cx.own_domains().next().unwrap_or_default();
    let (attention, cluster, performance, refusals, contended) = join!(
        cx.get("/v1/attention").send(),
        cx.get("/v1/cluster").send(),
        cx.get("/v1/performance").query("domain", own).send(),
        cx.get("/v1/refusals").query("domain", own).query("limit", 1).send(),
        contended(cx),
    );
    cx.page(Overview { cx, attention, cluster, performance, refusals, contended })
}

async fn contended<'a>(cx: &Context<'_>) -> Block<wire::Page<'a, wire::LockSummary<'a>>> {
    let call = cx.get("/v1/locks").query("state", "contended").query("limit", ROWS);
    let by_name: wire::Page<'_, _> = call.clone().send().await?;
    // Sorting reads every contended lock. A leader that cannot sort gives no total.
    match by_name.total {
        Some(2..=SORTED_MAX) => call.query("sort", "waiters").send().await,
        _ => Ok(by_name),
    }
}

impl Overview<'_> {
    /// Says "Healthy" only if every source answered and none has a concern.
    fn health(&self) -> Health {
        let items = self.attention.iter().flat_map(|attention| &attention.items);
        let critical = items.clone().any(|item| item.severity == Severity::Critical);
        let of_nodes: Vec<_> = self.cluster.iter().flat_map(warnings).collect();
        // The title and the cluster's warnings say these better: they name the nodes.
        let leaderless = self.cluster.as_ref().is_ok_and(|cluster| cluster.leader.is_none());
        let items = items.filter(|item| item.code != "no_leader" || !leaderless);
        let items = items.filter(|item| !item.code.starts_with("members_") || of_nodes.is_empty());
        let mut concerns: Vec<_> = items.map(|item| item.message.to_string()).collect();
        concerns.extend(of_nodes);
        let mut unread =
            [self.attention.as_ref().err(), self.cluster.as_ref().err()].into_iter().flatten();
        let unread = unread.find(|failure| failure.code != wire::Code::Forbidden);
        concerns.extend(unread.map(Failure::sentence));
        if self.cx.is_stale() {
            concerns.push("No leader answers, so this page may be out of date.".to_owned());
        }
        let (tone, title) = if leaderless {
            ("bad", "No leader")
        } else if critical {
            ("bad", "Needs attention now")
        } else if !concerns.is_empty() {
            ("warn", "Needs attention")
        } else if self.attention.is_err() {
            // Its concerns are not for this caller.
            ("ok", "Serving")
        } else {
            ("ok", "Healthy")
        };
        Health { tone, title, concerns }
    }

    fn quorum(cluster: &ClusterStatus<'_>) -> String {
        Quorum::of(cluster, |node| node.voter).words()
    }

    fn tiles(&self) -> [Tile; 6] {
        let stats = self.cx.stats.as_ref().ok();
        let figures = self.performance.as_ref().ok();
        let tile = |label, href, value, trend: Option<Vec<_>>| Tile {
            label,
            href,
            value,
            trend: sparkline(&trend.unwrap_or_default()),
        };
        let gauge = |label, href, now: Option<u64>, steps: Option<&Vec<Option<u64>>>| {
            let trend = steps.map(|steps| steps.iter().map(|step| Some((*step)? as f64)).collect());
            tile(label, href, now.map(format::number), trend)
        };
        let latency = |label, pick: fn(&Percentiles) -> Option<u64>| {
            let value = figures.and_then(|it| pick(&it.acquire.total)).map(format::micros);
            tile(label, "performance", value, figures.map(|it| acquire_times(it, pick)))
        };
        let rate = |label, href, counts: Option<(&wire::Window, Vec<u64>)>| {
            let mean = counts.as_ref().map(|(window, steps)| window.per_second(steps.iter().sum()));
            let trend = counts.map(|(window, steps)| window.rates(steps));
            tile(label, href, mean.map(|mean| Unit::PerSecond.show(mean)), trend)
        };
        let acquires = figures
            .map(|it| (&it.window, it.acquire.points.iter().map(|step| step.count).collect()));
        let shed = self.refusals.as_ref().ok().map(|it| (&it.window, shed_counts(it)));
        [
            gauge("Locks", "locks", stats.map(|it| it.locks), figures.map(|it| &it.locks)),
            gauge(
                "Waiters",
                "locks?state=contended&sort=waiters",
                stats.map(|it| it.waiters),
                figures.map(|it| &it.waiters),
            ),
            rate("Acquires", "performance", acquires),
            latency("Acquire P50", |step| step.p50_us),
            latency("Acquire P99", |step| step.p99_us),
            rate("Shed", "shedding", shed),
        ]
    }
}

fn acquire_times(figures: &Performance, pick: fn(&Percentiles) -> Option<u64>) -> Vec<Option<f64>> {
    figures.acquire.points.iter().map(|step| Some(pick(step)? as f64)).collect()
}

fn shed_counts(refusals: &Refusals) -> Vec<u64> {
    let shed = refusals.reasons.iter().filter(|reason| reason.kind == RefusalKind::Shed);
    let sum = |step| shed.clone().filter_map(|reason| reason.points.get(step)).sum();
    (0..refusals.window.steps).map(sum).collect()
}
