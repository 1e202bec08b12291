//! The overview's two rows of tiles. A tile whose source did not answer has no value.

use super::shedding;
use crate::chart::sparkline;
use crate::format::{self, Unit};
use leasehold_wire::api::{
    Percentiles, Performance, RefusalKind, Refusals, StaleHolders, Stats, Window,
};

pub(super) struct Tile {
    pub(super) label: &'static str,
    pub(super) href: &'static str,
    pub(super) value: Option<String>,
    pub(super) tone: &'static str,
    pub(super) trend: String,
}

/// How busy and how fast the service is.
pub(super) fn load(stats: Option<&Stats<'_>>, figures: Option<&Performance>) -> Vec<Tile> {
    let mut locks = Tile::new("Locks", "locks");
    let mut waiters = Tile::new("Waiters", "locks?state=contended&sort=waiting");
    let mut acquires = Tile::new("Acquires", "performance");
    let mut p50 = Tile::new("Acquire P50", "performance");
    let mut p99 = Tile::new("Acquire P99", "performance");
    locks.value = stats.map(|it| format::number(it.locks));
    waiters.value = stats.map(|it| format::number(it.waiters));
    if let Some(figures) = figures {
        locks.draw_levels(figures.locks.iter().copied());
        waiters.draw_levels(figures.waiters.iter().copied());
        let counts: Vec<_> = figures.acquire.points.iter().map(|step| step.count).collect();
        acquires.show_rate(&figures.window, &counts);
        p50.show_latency(figures, |step| step.p50_us);
        p99.show_latency(figures, |step| step.p99_us);
    }
    vec![locks, waiters, acquires, p50, p99]
}

/// What went wrong. These are counts, because a few events vanish in a rate.
pub(super) fn trouble(
    figures: Option<&Performance>,
    refusals: Option<&Refusals>,
    holders: Option<&StaleHolders>,
) -> Vec<Tile> {
    let mut shed = Tile::new("Shed", "shedding");
    let mut denied = Tile::new("Denied", "shedding?kind=policy&window_ms=300000#recent");
    let mut expired = Tile::new("Expired", "history?how=expired");
    let mut stale = Tile::new("Stale holders", "stale-holders");
    if let Some(refusals) = refusals {
        shed.show_refusals(refusals, RefusalKind::Shed);
        denied.show_refusals(refusals, RefusalKind::Policy);
    }
    if let Some(figures) = figures {
        expired.show_count(figures.expired.iter().sum(), figures.window.lost_total_ms() > 0);
        expired.draw_rates(&figures.window, &figures.expired);
    }
    if let Some(holders) = holders {
        // The leader sees stale holders, so a restart loses some only if the node had led.
        let is_lost =
            figures.map_or(!holders.started_nodes.is_empty(), |it| it.window.lost_total_ms() > 0);
        let is_partial = is_lost || holders.capped || !holders.missing_nodes.is_empty();
        stale.show_count(holders.total, is_partial);
    }
    vec![shed, denied, expired, stale]
}

impl Tile {
    fn new(label: &'static str, href: &'static str) -> Self {
        Self { label, href, value: None, tone: "", trend: sparkline(&[]) }
    }

    fn show_rate(&mut self, window: &Window, counts: &[u64]) {
        self.value = window.mean(counts).map(|mean| Unit::PerSecond.show(mean));
        self.draw_rates(window, counts);
    }

    fn show_latency(&mut self, figures: &Performance, pick: fn(&Percentiles) -> Option<u64>) {
        self.value = pick(&figures.acquire.total).map(format::micros);
        self.draw_levels(figures.acquire.points.iter().map(pick));
    }

    fn show_refusals(&mut self, refusals: &Refusals, kind: RefusalKind) {
        let window = &refusals.window;
        let counts = shedding::points(refusals, |it| it.kind == kind);
        let is_partial = window.lost_total_ms() > 0 || !window.partial_nodes().is_empty();
        self.show_count(counts.iter().sum(), is_partial);
        self.draw_rates(window, &counts);
    }

    fn show_count(&mut self, count: u64, is_partial: bool) {
        self.value = Some(match count {
            0 if is_partial => "0 seen".to_owned(),
            _ if is_partial => format!("≥ {}", format::number(count)),
            _ => format::number(count),
        });
        self.tone = if count > 0 { "warn" } else { "" };
    }

    fn draw_rates(&mut self, window: &Window, counts: &[u64]) {
        self.trend = sparkline(&window.rates_at_least(counts.iter().copied()));
    }

    fn draw_levels(&mut self, steps: impl Iterator<Item = Option<u64>>) {
        let values: Vec<_> = steps.map(|step| Some(step? as f64)).collect();
        self.trend = sparkline(&values);
    }
}
