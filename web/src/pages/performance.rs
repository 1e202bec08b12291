//! The Performance page: latencies by operation, stage and domain, refusals by reason, and the
//! state of admission control, which the API calls the *gate*.
//!
//! An *operation* is something that a client does, such as an acquire. A *stage* is one part of the
//! way of a write through the cluster, such as the fsync. A `Block` is the result of one read of
//! the API. If that read fails, the page shows the error in its place, and still shows its other
//! parts.

use super::figures::Figures;
use super::period::{HOUR_MS, Period};
use super::prelude::*;
use super::{entries, gate, holds, shedding};
use crate::chart::{Chart, Frame, Kind, Series};
use crate::format::Unit;
use api::{Percentiles, Performance, RefusalKind, Stage, Window};

#[derive(Template)]
#[template(path = "performance.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    period: Period,
    figures: &'a Block<Figures>,
    admission: Block<api::Gate>,
    /// Whether the period ends now and is at most an hour long. The leader keeps no older
    /// statistics of admission control, so for any other period the page shows only its present
    /// state.
    is_recent: bool,
    operations: Vec<Row<'a>>,
    stages: Vec<Row<'a>>,
}

/// The latencies of one operation or stage.
struct Row<'a> {
    /// The value of the query's `chart` that selects this row for the latency chart.
    key: &'static str,
    name: &'static str,
    meaning: &'static str,
    total: Percentiles,
    /// The percentiles of each time step.
    points: &'a [Percentiles],
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let period = Period::read(cx, HOUR_MS)?;
    let is_recent = matches!(period, Period::Last(ms) if ms <= Window::MAX_MS);
    let gate_period = if is_recent { period } else { Period::Last(Window::MIN_MS) };
    let (figures, admission) =
        join!(Figures::read(cx, period), gate_period.get(cx, "/v1/gate").send(),);
    let figures = &figures?;
    let timings = figures.as_ref().map(|figures| &figures.performance);
    let operations = timings.map(operations).unwrap_or_default();
    let stages = timings.map(stages).unwrap_or_default();
    cx.page(Page { cx, period, figures, admission, is_recent, operations, stages })
}

/// The value of the Journal page's filter `kind` that lists the refusals of this kind.
fn journal_kinds(kind: &RefusalKind) -> &'static str {
    match kind {
        RefusalKind::Shed => "shed",
        RefusalKind::Policy => "denial",
        RefusalKind::Contention => "timeout,refusal",
        _ => "refusal",
    }
}

fn operations(figures: &Performance) -> Vec<Row<'_>> {
    let operations = [
        ("acquire", "Acquire", "Time to grant, excluding the queue", &figures.acquire),
        ("renew", "Renew", "Renewals and keep-alives", &figures.renew),
        ("release", "Release", "From receipt to answer", &figures.release),
        ("wait", "Wait", "A whole wait in the queue", &figures.wait),
    ];
    let operations = operations.map(|(key, name, meaning, timing)| Row {
        key,
        name,
        meaning,
        total: timing.total,
        points: &timing.points,
    });
    operations.into()
}

fn stages(figures: &Performance) -> Vec<Row<'_>> {
    let stages = figures.stages.iter().map(|timing| {
        let (name, meaning) = match timing.stage {
            Stage::Policy => ("Policy", "Policies evaluate the request"),
            Stage::Propose => ("Propose", "Waiting for the next log entry"),
            Stage::Fsync => ("Fsync", "A node syncs its disk"),
            Stage::Quorum => ("Quorum", "A majority stores it: network and fsync"),
            Stage::Apply => ("Apply", "The leader updates the locks"),
        };
        Row {
            key: timing.stage.as_str(),
            name,
            meaning,
            total: timing.total,
            points: &timing.points,
        }
    });
    stages.collect()
}

pub(super) fn acquire_chart(cx: &Context<'_>, figures: &Figures) -> String {
    latency(cx, "latency", "Acquire time", figures, &figures.performance.acquire.points)
}

pub(super) fn wait_chart(cx: &Context<'_>, figures: &Figures) -> String {
    latency(cx, "wait", "Wait time", figures, &figures.performance.wait.points)
}

/// The chart of P50, P99 and P99.9.
pub(super) fn latency(
    cx: &Context<'_>,
    id: &'static str,
    title: &str,
    figures: &Figures,
    points: &[Percentiles],
) -> String {
    let series = |name: &str, pick: fn(&Percentiles) -> Option<u64>| Series {
        name: name.to_owned(),
        colour: None,
        values: points.iter().map(|point| Some(pick(point)? as f64)).collect(),
    };
    let mut series = vec![
        series("P50", |point| point.p50_us),
        series("P99", |point| point.p99_us),
        // With fewer than 1,000 samples P99.9 is merely the maximum, and its line would often lie
        // on that of P99.
        series("P99.9", |point| point.p999_us.filter(|_| point.count >= 1_000)),
    ];
    series.pop_if(|last| last.values.iter().all(Option::is_none));
    Chart {
        id,
        title,
        note: "",
        kind: Kind::Lines,
        unit: Unit::Micros,
        window: &figures.performance.window,
        frame: Frame::of(cx, &figures.outages),
        series,
        empty: match id {
            "wait" => "No wait ended",
            "hold" => "No lock was released",
            _ => "No traffic",
        },
    }
    .draw()
}

impl Page<'_> {
    fn slowest_stage_us(&self) -> u64 {
        self.stages.iter().filter_map(|row| row.total.p99_us).max().unwrap_or(1)
    }

    fn rate(figures: &Figures, timing: &Percentiles) -> String {
        let rate = figures.rate(&figures.performance.window, timing.count);
        Unit::PerSecond.show(rate.unwrap_or_default())
    }

    /// The latency chart of the row that the query selects, by default that of acquires.
    fn latency(&self, figures: &Figures) -> String {
        let mut rows = self.operations.iter().chain(&self.stages);
        let row = rows.find(|row| row.key == self.cx.value("chart")).unwrap_or(&self.operations[0]);
        latency(self.cx, "latency", &format!("{} time", row.name), figures, row.points)
    }

    fn throughput(&self, figures: &Figures) -> String {
        let window = &figures.performance.window;
        // A wait is a part of an acquire, so counting it would count that request twice.
        let series = self.operations.iter().filter(|row| row.key != "wait").map(|row| Series {
            name: row.name.to_owned(),
            colour: None,
            values: window.rates(row.points.iter().map(|point| point.count)),
        });
        Chart {
            id: "throughput",
            title: "Requests served",
            note: "",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            window,
            frame: Frame::of(self.cx, &figures.outages),
            series: series.collect(),
            empty: "No traffic",
        }
        .draw()
    }

    /// The chart of the highest numbers of locks and waiters in each time step.
    fn levels(&self, figures: &Figures) -> String {
        let Performance { window, locks, waiters, .. } = &figures.performance;
        let series = |name: &str, steps: &[Option<u64>]| Series {
            name: name.to_owned(),
            colour: None,
            values: steps.iter().map(|most| most.map(|most| most as f64)).collect(),
        };
        Chart {
            id: "levels",
            title: "Locks and waiters",
            note: "All domains",
            kind: Kind::Lines,
            unit: Unit::Plain,
            window,
            frame: Frame::of(self.cx, &figures.outages),
            series: vec![series("Locks", locks), series("Waiters", waiters)],
            empty: "No locks",
        }
        .draw()
    }
}
