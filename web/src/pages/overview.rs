//! The overview: whether the service is healthy now, and where to look next.

use super::cluster::{Quorum, warnings};
use super::concerns::Concern;
use super::prelude::*;
use super::shedding;
use crate::chart::sparkline;
use crate::format::Unit;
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
    concerns: Vec<Concern>,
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
        Some(2..=SORTED_MAX) => call.query("sort", "waiting").send().await.or(Ok(by_name)),
        _ => Ok(by_name),
    }
}

impl Overview<'_> {
    /// Says "Healthy" only if every source answered and none has a concern.
    fn health(&self) -> Health {
        let mut items = self.attention.iter().flat_map(|attention| &attention.items);
        let critical = items.any(|item| item.severity == Severity::Critical);
        let leaderless = self.cluster.as_ref().is_ok_and(|cluster| cluster.leader.is_none());
        let all = |attention| Concern::all(self.cx, attention, self.cluster.as_ref().ok());
        let mut concerns = self.attention.as_ref().map(all).unwrap_or_default();
        let plain = |text| Concern::of_cluster(self.cx, text);
        concerns.extend(self.cluster.iter().flat_map(warnings).map(plain));
        let mut unread =
            [self.attention.as_ref().err(), self.cluster.as_ref().err()].into_iter().flatten();
        let unread = unread.find(|failure| failure.code != wire::Code::Forbidden);
        concerns.extend(unread.map(Failure::sentence).map(plain));
        if self.cx.is_stale() {
            concerns.push(plain("No leader answers, so this page may be out of date.".to_owned()));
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

    fn tiles(&self) -> [Tile; 7] {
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
            let mean = counts.as_ref().and_then(|(window, steps)| window.mean(steps));
            let trend = counts.map(|(window, steps)| window.rates(steps));
            tile(label, href, mean.map(|mean| Unit::PerSecond.show(mean)), trend)
        };
        let acquires = figures
            .map(|it| (&it.window, it.acquire.points.iter().map(|step| step.count).collect()));
        let shed = self
            .refusals
            .as_ref()
            .ok()
            .map(|it| (&it.window, shedding::points(it, |it| it.kind == RefusalKind::Shed)));
        let expired = figures.map(|it| {
            let at_least = if it.window.lost_total_ms() > 0 { "≥ " } else { "" };
            (
                at_least.to_owned() + &format::number(it.expired.iter().sum()),
                it.window.rates(it.expired.clone()),
            )
        });
        let (expired, expiries) = expired.unzip();
        [
            gauge("Locks", "locks", stats.map(|it| it.locks), figures.map(|it| &it.locks)),
            gauge(
                "Waiters",
                "locks?state=contended&sort=waiting",
                stats.map(|it| it.waiters),
                figures.map(|it| &it.waiters),
            ),
            rate("Acquires", "performance", acquires),
            latency("Acquire P50", |step| step.p50_us),
            latency("Acquire P99", |step| step.p99_us),
            rate("Shed", "shedding", shed),
            tile("Expired", "history?how=expired", expired, expiries),
        ]
    }
}

fn acquire_times(figures: &Performance, pick: fn(&Percentiles) -> Option<u64>) -> Vec<Option<f64>> {
    figures.acquire.points.iter().map(|step| Some(pick(step)? as f64)).collect()
}
