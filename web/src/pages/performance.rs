//! What is slow and what is refused: by operation, stage, domain and reason.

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
    /// Whether the leader's memory of its gate covers the period.
    is_recent: bool,
    operations: Vec<Row<'a>>,
    stages: Vec<Row<'a>>,
}

/// An operation or a stage.
struct Row<'a> {
    /// The value of `chart` in the query that selects it.
    key: &'static str,
    name: &'static str,
    meaning: &'static str,
    total: Percentiles,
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

/// The Journal's filter for a kind of refusal.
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
        // Below 1,000 samples it is the maximum, and hides under P99.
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

    fn latency(&self, figures: &Figures) -> String {
        let mut rows = self.operations.iter().chain(&self.stages);
        let row = rows.find(|row| row.key == self.cx.value("chart")).unwrap_or(&self.operations[0]);
        latency(self.cx, "latency", &format!("{} time", row.name), figures, row.points)
    }

    fn throughput(&self, figures: &Figures) -> String {
        let window = &figures.performance.window;
        // A wait is a part of an acquire, and no request of its own.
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
