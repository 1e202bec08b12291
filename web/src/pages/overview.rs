//! The overview: whether the service is healthy now, and where to look next.

use super::changes::{self, ChangeRow};
use super::cluster::{Quorum, warnings};
use super::concerns::Concern;
use super::prelude::*;
use super::tiles::{self, Tile};
use api::{Cluster, Performance, Refusals, Severity};

/// The most rows in each of the page's lists.
const ROWS: usize = 5;
/// Above this many contended locks, the list is in the order of names.
const SORTED_MAX: u64 = 500;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cx: &'a Context<'a>,
    attention: Block<api::Attention<'a>>,
    cluster: Block<Cluster<'a>>,
    performance: Block<Performance>,
    refusals: Block<Refusals>,
    contended: Block<api::Page<'a, api::LockSummary<'a>>>,
    report: Block<api::HealthReport>,
    stale: Block<api::StaleHolders>,
    change_rows: Vec<ChangeRow>,
}

struct Health {
    tone: &'static str,
    title: &'static str,
    concerns: Vec<Concern>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let own = cx.own_domains().next().unwrap_or_default();
    let (attention, cluster, performance, refusals, contended, report, stale) = join!(
        cx.get("/v1/attention").send(),
        cx.get("/v1/cluster").send(),
        cx.get("/v1/performance").query("domain", own).send::<Performance>(),
        cx.get("/v1/refusals").query("domain", own).query("limit", 1).send(),
        contended(cx),
        health_report(cx),
        cx.get("/v1/stale-holders")
            .query("window_ms", api::Window::DEFAULT_MS)
            .query("limit", 1)
            .send(),
    );
    let change_rows = match &performance {
        Ok(figures) => changes::list(cx, &figures.window).await,
        Err(_) => Vec::new(),
    };
    cx.page(Overview {
        cx,
        attention,
        cluster,
        performance,
        refusals,
        contended,
        report,
        stale,
        change_rows,
    })
}

async fn health_report(cx: &Context<'_>) -> Block<api::HealthReport> {
    let mut report: api::HealthReport = cx.get("/v1/health").send().await?;
    report.longest_holders.truncate(ROWS);
    report.most_refused.truncate(ROWS);
    report.denials.truncate(ROWS);
    Ok(report)
}

async fn contended<'a>(cx: &Context<'_>) -> Block<api::Page<'a, api::LockSummary<'a>>> {
    let call = cx.get("/v1/locks").query("state", "contended").query("limit", ROWS);
    let by_name: api::Page<'_, _> = call.clone().send().await?;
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
        let unread = unread.find(|failure| failure.code != api::Code::Forbidden);
        concerns.extend(unread.map(Failure::sentence).map(plain));
        if self.cx.is_stale() {
            concerns
                .push(plain("No leader is reachable, so this page may be out of date.".to_owned()));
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

    fn quorum(cluster: &Cluster<'_>) -> String {
        Quorum::of(cluster, |node| node.voter).words()
    }

    fn tile_rows(&self) -> [Vec<Tile>; 2] {
        let figures = self.performance.as_ref().ok();
        [
            tiles::load(self.cx.stats.as_ref().ok(), figures),
            tiles::trouble(figures, self.refusals.as_ref().ok(), self.stale.as_ref().ok()),
        ]
    }
}
