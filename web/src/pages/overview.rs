//! The overview, which is the dashboard's first page: whether the service is healthy, who holds and
//! waits now, and the statistics and the worst events of a period.
//!
//! A *concern* is a problem that needs an operator's attention, as `/v1/attention` reports it. A
//! `Block` is the result of one read of the API. If that read fails, the page shows the error in
//! its place, and still shows its other parts.

use super::cluster::{Quorum, warnings};
use super::concerns::Concern;
use super::entries::{self, EntryText};
use super::figures::Figures;
use super::holders::{self, Holders};
use super::period::{HOUR_MS, Period};
use super::prelude::*;
use api::{Cluster, Journal, Severity};

/// How many concerns are shown unfolded. More would push the tiles with the key figures off the
/// first screen.
const CONCERNS_SHOWN: usize = 4;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cx: &'a Context<'a>,
    period: Period,
    attention: Block<api::Attention<'a>>,
    cluster: Block<Cluster<'a>>,
    holders: Block<Holders<'a>>,
    figures: Block<Figures>,
    journal: Block<Journal>,
}

/// The box at the top of the page. `tone` is the CSS class that colours it.
struct Health {
    tone: &'static str,
    title: &'static str,
    concerns: Vec<Concern>,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let period = Period::read(cx, HOUR_MS)?;
    let (attention, cluster, holders, figures, journal) = join!(
        cx.get("/v1/attention").send(),
        cx.get("/v1/cluster").send(),
        holders::read(cx, ""),
        Figures::read(cx, period),
        period.get(cx, "/v1/journal").query("limit", entries::READ).send::<Journal>(),
    );
    let journal = journal.map(Journal::merged);
    cx.page(Overview { cx, period, attention, cluster, holders, figures: figures?, journal })
}

impl Overview<'_> {
    /// Sums up the concerns and the state of the cluster. A read that fails counts as a concern,
    /// unless the visitor merely lacks the right to it, so that missing data does not pass for
    /// "Healthy".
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
            // The visitor may not read the concerns, so the page cannot claim that there are none.
            ("ok", "Serving")
        } else {
            ("ok", "Healthy")
        };
        Health { tone, title, concerns }
    }

    fn quorum(cluster: &Cluster<'_>) -> String {
        Quorum::of(cluster, |node| node.voter).words()
    }

    /// Whether to show how to acquire a first lock: the cluster has a leader, but no clients and no
    /// record of an ended grant, and the visitor may acquire any lock.
    fn invites_first_lock(&self) -> bool {
        let is_viewer = self.cx.who.as_ref().is_ok_and(|who| who.role < api::Role::Client);
        let Ok(stats) = &self.cx.stats else { return false };
        let has_no_history = stats.usage.iter().any(|it| it.name == "history_max" && it.used == 0);
        stats.leader.is_some()
            && stats.clients == 0
            && has_no_history
            && !is_viewer
            && !self.cx.has_scope()
    }

    fn locks(&self, stats: &api::Stats<'_>) -> String {
        format::number(self.holders.as_ref().map_or(stats.locks, |it| it.lock_count(stats)))
    }

    fn waiters(&self, stats: &api::Stats<'_>) -> String {
        format::number(self.holders.as_ref().map_or(stats.waiters, |it| it.waiter_count(stats)))
    }
}
