//! Reads the *figures* of a period, which are its latencies, refusals and outages, and sums them up
//! in six *tiles*: boxes with one large number each. Overview, Performance and the page of a domain
//! all show them.
//!
//! The figures come from the journal, the week of statistics and events that every node keeps. A
//! *gap* is a time for which a node's part of the journal is lost, usually because the node
//! crashed.

use super::period::Period;
use super::prelude::*;
use super::shedding;
use crate::format::Unit;
use api::{Journal, Performance, RefusalKind, Refusals, Stage, Time, Window};
use std::ops::Range;

/// The largest `limit` that the API accepts.
const OUTAGES_READ: usize = 1_000;
/// A crash of the leader normally leaves a shorter gap than this. A longer one may hide an outage.
/// If a period has such a gap and no recorded outage, its downtime is shown as unknown.
const CRASH_GAP_MS_MAX: u64 = 10_000;

/// The figures of the domain that the page shows, or of all domains.
pub(super) struct Figures {
    pub(super) performance: Performance,
    pub(super) refusals: Refusals,
    /// The journal of the period, filtered to its outages. It also lists the gaps.
    pub(super) journal: Journal,
    /// The outages, cut to the period that the charts cover.
    pub(super) outages: Vec<Range<Time>>,
    /// Whether there were too many domains to count each one, so that some requests of this domain
    /// may be missing from its figures.
    pub(super) is_crowded_out: bool,
}

pub(super) struct Tile {
    pub(super) id: &'static str,
    pub(super) label: &'static str,
    pub(super) value: String,
    /// The CSS class that colours the value.
    pub(super) tone: &'static str,
    pub(super) note: String,
    pub(super) href: String,
}

impl Figures {
    /// Reads the figures. The outer error means that the query is invalid, and fails the whole
    /// page. Any other failure is in the inner `Block`, and only replaces the figures on the page.
    pub(super) async fn read(cx: &Context<'_>, period: Period) -> Result<Block<Self>, Failure> {
        match Self::fetch(cx, period).await {
            Err(failure) if failure.status == 400 => Err(failure),
            figures => Ok(figures),
        }
    }

    async fn fetch(cx: &Context<'_>, period: Period) -> Block<Self> {
        let domain = cx.domain();
        let stage = Stage::WORDS.iter().copied().find(|stage| *stage == cx.value("chart"));
        let get = |path| period.get(cx, path).query("domain", domain);
        let (performance, refusals, journal) = join!(
            get("/v1/performance").query("stage", stage.unwrap_or_default()).send::<Performance>(),
            get("/v1/refusals").query("limit", 1).send::<Refusals>(),
            get("/v1/journal").query("kind", "outage").query("limit", OUTAGES_READ).send(),
        );
        let performance = performance?;
        let journal: Journal = journal?;
        let outages = outages_within(&journal, &performance.window);
        let is_crowded = performance.window.domains_capped && !domain.is_empty();
        // A domain that has settings keeps figures of its own, however many domains there are.
        let is_crowded_out = is_crowded && !has_settings(cx, domain).await;
        Ok(Self { performance, refusals: refusals?, journal, outages, is_crowded_out })
    }

    /// Whether the period has too few time steps for a chart. That applies only to a period with a
    /// fixed end, because any other gains steps as time passes.
    pub(super) fn is_too_short(&self, period: &Period) -> bool {
        const STEPS_MIN: usize = 3;
        matches!(period, Period::Between(_, Some(_))) && self.performance.window.steps < STEPS_MIN
    }

    /// Formats `count` refusals as a percentage of all requests.
    pub(super) fn share(&self, count: &u64) -> String {
        format::percent(*count as f64 / self.refusals.requests.max(*count) as f64)
    }

    /// Formats `count` requests that were *shed* (refused because of load) as a percentage of all
    /// acquires, granted or refused. Renewals and releases are spared from shedding, so counting
    /// them would understate it: refusing every second acquire would show as a third of all
    /// requests at most.
    fn share_of_acquires(&self, count: u64) -> String {
        let kinds = [RefusalKind::Shed, RefusalKind::Policy, RefusalKind::Contention];
        let refused = self.refusals.reasons.iter().filter(|it| kinds.contains(&it.kind));
        let refused: u64 = refused.map(|it| it.count).sum();
        format::percent(count as f64 / (self.performance.acquire.total.count + refused) as f64)
    }

    /// The rate per second of `count` events in the recorded part of the window. The window's first
    /// step may begin before the journal does, and that time must not lower the rate.
    pub(super) fn rate(&self, window: &Window, count: u64) -> Option<f64> {
        let from = window.from.max(self.journal.kept_since);
        Window { from, ..window.clone() }.mean(&[count])
    }

    pub(super) fn tiles(&self, cx: &Context<'_>, period: &Period) -> [Tile; 6] {
        let page = |name| period.link(cx, name).with("domain", cx.domain());
        let performance = page("performance");
        let refused = |kind, id, label| self.refusal_tile(kind, id, label, &performance);
        [
            self.acquire_tile(&performance),
            self.wait_tile(&performance),
            refused(RefusalKind::Shed, "shed", "Shed"),
            refused(RefusalKind::Policy, "denied", "Denied by policy"),
            refused(RefusalKind::Unavailable, "unavailable", "Unavailable"),
            self.outage_tile(&page("journal")),
        ]
    }

    fn acquire_tile(&self, performance: &Link) -> Tile {
        let total = self.performance.acquire.total;
        let grants = format::count(total.count, "grant");
        let note = match total.p50_us {
            Some(us) => format!("P50 {} · {grants}", format::micros(us)),
            None => grants,
        };
        Tile {
            id: "p99",
            label: "Acquire P99",
            value: latency(total.p99_us),
            tone: "",
            note,
            href: performance.to_string(),
        }
    }

    fn wait_tile(&self, performance: &Link) -> Tile {
        let total = self.performance.wait.total;
        Tile {
            id: "wait",
            label: "Wait P99",
            value: latency(total.p99_us),
            tone: "",
            note: format!("{} ended", format::count(total.count, "wait")),
            href: performance.with("chart", "wait").to_string(),
        }
    }

    /// The tile for one kind of refusal. Its large number is a count and not a rate, in which a few
    /// refusals would round to nothing.
    fn refusal_tile(
        &self,
        kind: RefusalKind,
        id: &'static str,
        label: &'static str,
        performance: &Link,
    ) -> Tile {
        let count: u64 = shedding::of_kind(&self.refusals, kind).map(|reason| reason.count).sum();
        let share = match kind {
            RefusalKind::Shed => format!("{} of acquires", self.share_of_acquires(count)),
            _ => format!("{} of requests", self.share(&count)),
        };
        let note = match (kind, self.rate(&self.refusals.window, count)) {
            (RefusalKind::Shed, Some(rate)) => format!("{share} · {}", Unit::PerSecond.show(rate)),
            _ => share,
        };
        Tile {
            id,
            label,
            value: format::number(count),
            tone: if count > 0 { "warn" } else { "" },
            note,
            href: format!("{performance}#refused"),
        }
    }

    fn outage_tile(&self, journal: &Link) -> Tile {
        let outages = &self.outages;
        let total_ms = outages.iter().map(|it| it.end.0 - it.start.0).sum();
        let mut note = format::count(outages.len() as u64, "outage");
        // The journal's period is rounded to minutes, and so can reach beyond the window.
        let Window { from, to, .. } = self.performance.window;
        let mut listed = self.journal.entries.iter().filter(|it| it.at < to && from < it.until);
        if listed.clone().any(|it| it.reason.as_deref() == Some("unconfirmed")) {
            note.push_str(", as this node sees it");
        }
        let gaps = self.journal.gaps.iter().filter(|gap| gap.leader);
        let long = gaps.filter(|gap| gap.to.0.saturating_sub(gap.from.0) > CRASH_GAP_MS_MAX);
        let unknown_ms: u64 =
            long.map(|it| it.to.min(to).0.saturating_sub(it.from.max(from).0)).sum();
        if !outages.is_empty() && (unknown_ms > 0 || listed.any(|it| it.at_least)) {
            note.push_str(", perhaps longer");
        }
        let (value, tone) = match unknown_ms {
            _ if !outages.is_empty() => (format::duration(total_ms), "bad"),
            0 => ("None".to_owned(), ""),
            ms => {
                note = format!("No record for {}", format::duration(ms));
                ("Unknown".to_owned(), "warn")
            }
        };
        Tile {
            id: "outage",
            label: "Downtime",
            value,
            tone,
            note,
            href: journal.with("kind", "outage").to_string(),
        }
    }
}

/// The outages, cut to the window. An entry with `others` only counts several outages, and its
/// times also span the good times between them, so it is left out.
fn outages_within(journal: &Journal, window: &Window) -> Vec<Range<Time>> {
    let listed = journal.entries.iter().filter(|outage| !outage.others);
    let clipped = listed.map(|outage| outage.at.max(window.from)..outage.until.min(window.to));
    clipped.filter(|times| !times.is_empty()).collect()
}

fn latency(us: Option<u64>) -> String {
    us.map_or_else(|| "–".to_owned(), format::micros)
}

/// Whether the domain has settings. Such a domain keeps figures of its own even if there are too
/// many domains to count each one.
async fn has_settings(cx: &Context<'_>, domain: &str) -> bool {
    cx.get("/v1/domains").query("domain", domain).send::<api::Domain<'_>>().await.is_ok()
}
