//! The charts of hold times and of the number of holders.
//!
//! A *hold time* is the time from a grant to its release, so it shows how fast the resource behind
//! the locks is.

use super::figures::Figures;
use super::performance::latency;
use super::prelude::*;
use crate::chart::{Chart, Frame, Kind, Series};
use crate::format::Unit;
use api::{Performance, Time, Window};

pub(super) fn time_chart(cx: &Context<'_>, figures: &Figures) -> String {
    latency(cx, "hold", "Hold time", figures, &figures.performance.hold.points)
}

pub(super) fn holders_chart(cx: &Context<'_>, figures: &Figures) -> String {
    let Performance { window, holder_seconds, holders_limit, .. } = &figures.performance;
    let series = |name: &str, values| Series { name: name.to_owned(), colour: None, values };
    let mut all = vec![series("Holders", mean_holders(window, holder_seconds))];
    // A limit applies to one domain, so it is not drawn beside the holders of all domains.
    if !cx.domain().is_empty() && holders_limit.iter().any(Option::is_some) {
        all.push(series("Limit", holders_limit.iter().map(|it| Some((*it)? as f64)).collect()));
    }
    Chart {
        id: "holder-count",
        title: "Holders",
        note: "Mean, excluding elections",
        kind: Kind::Lines,
        unit: Unit::Plain,
        window,
        frame: Frame::of(cx, &figures.outages),
        series: all,
        empty: "No holders",
    }
    .draw()
}

/// The mean number of holders in each step. They are sampled as a second begins, so the running
/// second counts in full. A step that has only just begun may still lack its sample.
fn mean_holders(window: &Window, holder_seconds: &[u64]) -> Vec<Option<f64>> {
    let sampled = Window { to: Time(window.to.0.next_multiple_of(1_000)), ..window.clone() };
    let [plain, means] = [window, &sampled].map(|it| it.rates(holder_seconds.iter().copied()));
    plain.into_iter().zip(means).map(|(plain, mean)| plain.and(mean)).collect()
}
