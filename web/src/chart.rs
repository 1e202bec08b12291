//! Draws charts over time as SVG, with lines or stacked bars. This file computes the geometry and
//! the labels, and `templates/chart.html` writes the markup.
//!
//! A chart covers a `Window` of the API: a period that is divided into *steps* of equal length.
//! Each series has one value for each step.
//!
//! Lines and bars are drawn in a square of `SIDE` units, which the browser stretches to the size of
//! the chart. Labels are placed outside that square, at percentages of the width and height. They
//! are therefore not stretched, and have the same size on every screen.

use crate::context::Context;
use crate::filters;
use crate::format::{self, DAY_MS, Unit};
use crate::link::{Link, link};
use crate::zone::Zone;
use askama::Template;
use leasehold_wire::api::{Change, ChangeKind, Time, Window};
use std::ops::Range;

/// The side of the square in which lines and bars are drawn. It must match the `viewBox` in the
/// template.
const SIDE: f64 = 1_000.0;

/// How a chart draws its series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Lines,
    Stacked,
}

/// One line, or one layer of stacked bars.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) name: String,
    /// The suffix of a `series-` class of the style sheet. Without it, the position of the series
    /// chooses the colour.
    pub(crate) colour: Option<&'static str>,
    /// One value for each step. `None` is a step without traffic, or one whose statistics are lost.
    pub(crate) values: Vec<Option<f64>>,
}

/// A figure with a legend, axes and a data table.
#[derive(Debug, Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart<'a> {
    pub(crate) id: &'static str,
    pub(crate) title: &'a str,
    pub(crate) note: &'static str,
    pub(crate) kind: Kind,
    pub(crate) unit: Unit,
    pub(crate) window: &'a Window,
    pub(crate) frame: Frame<'a>,
    pub(crate) series: Vec<Series>,
    /// The text that is shown if no series has a value above zero.
    pub(crate) empty: &'static str,
}

/// What a chart takes from its page.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    zone: &'a Zone,
    /// This page without its period. `charts.js` adds the period that the reader drags across.
    zoom: Link,
    /// The Journal page, which lists events. A link to one step adds the times of that step.
    journal: Link,
    /// The times to shade, in which the cluster had no working leader.
    outages: &'a [Range<Time>],
}

impl<'a> Frame<'a> {
    pub(crate) fn of(cx: &'a Context<'_>, outages: &'a [Range<Time>]) -> Self {
        let journal = link("journal").with("domain", cx.value("domain"));
        Self { zone: &cx.zone, zoom: cx.here_without_period(), journal, outages }
    }
}

impl Chart<'_> {
    pub(crate) fn draw(&self) -> String {
        self.to_string()
    }

    fn has_change(&self, kind: ChangeKind) -> bool {
        self.window.changes.iter().any(|change| change.kind == kind)
    }

    fn colour(&self, index: usize) -> String {
        self.series[index].colour.map_or_else(|| (index + 1).to_string(), str::to_owned)
    }

    fn values_at(&self, step: usize) -> impl Iterator<Item = Option<f64>> {
        self.series.iter().map(move |series| *series.values.get(step)?)
    }

    /// Chooses the vertical axis. Returns `None` if there is nothing to draw.
    fn axis(&self) -> Option<Axis> {
        let steps = (0..self.window.steps).map(|step| self.values_at(step).flatten());
        let mut values: Vec<f64> = match self.kind {
            Kind::Lines => steps.flatten().collect(),
            Kind::Stacked => steps.map(Iterator::sum).collect(),
        };
        values.retain(|value| value.is_normal() && *value > 0.0);
        let low = values.iter().copied().reduce(f64::min)?;
        let high = values.iter().copied().reduce(f64::max)?;
        // Latencies, and counts that differ widely, get a logarithmic axis. On a linear axis, the
        // spike of one leader election would flatten the rest of an hour of latencies.
        let spread = self.unit == Unit::Micros || (self.unit == Unit::Plain && high > low * 50.0);
        Some(if spread { Axis::decades(low, high) } else { Axis::linear(high) })
    }

    /// The SVG path of each series.
    fn paths(&self, axis: &Axis) -> Vec<String> {
        let width = SIDE / self.window.steps as f64;
        // A bar takes three quarters of its step, but at most an eighth of the chart, or a chart
        // with few steps would be a few huge blocks.
        let bar = (width * 0.75).min(SIDE / 8.0);
        let mut stacks = vec![0.0; self.window.steps];
        let path = |series: &Series| {
            if self.kind == Kind::Lines {
                return line(&series.values, axis);
            }
            let steps = series.values.iter().zip(&mut stacks).enumerate();
            let bars = steps.filter_map(|(step, (value, stack))| {
                let (left, bottom) = ((step as f64 + 0.5) * width - bar / 2.0, axis.y(*stack));
                *stack += value.filter(|value| *value > 0.0)?;
                let top = axis.y(*stack);
                Some(format!("M{left:.1} {bottom:.0}V{top:.0}h{bar:.1}V{bottom:.0}z"))
            });
            bars.collect()
        };
        self.series.iter().map(path).collect()
    }

    /// The labels of the vertical axis, each with its distance from the top in percent.
    fn value_ticks(&self, axis: &Axis) -> Vec<(f64, String)> {
        let tick = |value: &f64| (axis.y(*value).round() * 100.0 / SIDE, self.unit.tick(*value));
        axis.ticks.iter().map(tick).collect()
    }

    /// The labels of the time axis, each with its distance from the left in percent. They stand at
    /// round times, and are few enough to fit on a phone.
    fn time_ticks(&self) -> Vec<(f64, String)> {
        const SECONDS: [u64; 17] = [
            1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 21_600, 43_200,
            86_400,
        ];
        let span = self.span_ms();
        // The chart spans at most about five gaps, or four if the labels also show seconds. `gap`
        // is in seconds here, and `span` in milliseconds.
        let fits = |gap: &u64| gap * if *gap < 60 { 4_000 } else { 5_100 } >= span;
        let gap = SECONDS.into_iter().find(fits).map_or(2 * DAY_MS, |seconds| seconds * 1_000);
        // The times must be round in the reader's time zone, and not in UTC.
        let start = self.window.from.0;
        let first = start + (gap - self.frame.zone.local(self.window.from).0 % gap) % gap;
        (0..6)
            .map(|tick| Time(first + tick * gap))
            .map(|at| (self.x(at), self.tick_label(at, gap)))
            // A label at the very edge would stick out.
            .filter(|(percent, _)| (2.0..=96.0).contains(percent))
            .collect()
    }

    /// The label of a tick: the date if ticks are days apart, or at midnight if they are hours
    /// apart, and otherwise the time of day.
    fn tick_label(&self, at: Time, gap_ms: u64) -> String {
        let local = self.frame.zone.local(at);
        let is_midnight = gap_ms >= DAY_MS / 24 && local.0.is_multiple_of(DAY_MS);
        // A change of daylight saving time within the chart can move a tick from midnight to 23:00.
        // Adding two hours keeps its label from naming the day before.
        if is_midnight || gap_ms >= DAY_MS {
            format::day(Time(local.0 + DAY_MS / 12))
        } else {
            self.clock(at, gap_ms)
        }
    }

    /// A time for the data table, with its date if the chart is long.
    fn moment(&self, at: Time, gap_ms: u64) -> String {
        let clock = self.clock(at, gap_ms);
        if self.span_ms() < DAY_MS / 4 {
            return clock;
        }
        format!("{} {clock}", format::day(self.frame.zone.local(at)))
    }

    fn span_ms(&self) -> u64 {
        self.window.step_ms.saturating_mul(self.window.steps as u64).max(1)
    }

    /// The distance of a time from the left, in percent.
    fn x(&self, at: Time) -> f64 {
        (at.0.saturating_sub(self.window.from.0) as f64 * 100.0 / self.span_ms() as f64).min(100.0)
    }

    /// The time of day as `03:02`, or as `03:02:01` unless `gap_ms` is a whole number of minutes.
    fn clock(&self, time: Time, gap_ms: u64) -> String {
        let end = if gap_ms.is_multiple_of(60_000) { 16 } else { 19 };
        self.frame.zone.local(time).to_string()[11..end].to_owned()
    }

    /// The start and the width of an outage, in percent.
    fn shade(&self, outage: &Range<Time>) -> (f64, f64) {
        /// In percent. Without it, an outage of seconds would be invisible in the chart of a week.
        const WIDTH_MIN: f64 = 0.4;
        let left = self.x(outage.start);
        (left, (self.x(outage.end) - left).max(WIDTH_MIN))
    }

    fn empty(&self) -> &str {
        idle(self.window, self.empty)
    }

    /// All steps, newest first.
    fn rows(&self) -> Vec<Row> {
        let times: Vec<_> = self.window.times().collect();
        let row = |(step, from): (usize, &Time)| {
            let unknown = if self.window.is_whole(step) { "–" } else { "unknown" };
            let cell =
                |value: Option<f64>| value.map_or(unknown.to_owned(), |it| self.unit.show(it));
            Row {
                step,
                from: *from,
                time: self.moment(*from, self.window.step_ms),
                has_data: self.values_at(step).flatten().any(|value| value > 0.0),
                cells: self.values_at(step).map(cell).collect(),
            }
        };
        times.iter().enumerate().rev().map(row).collect()
    }

    /// The link to the events of one step, on the Journal page.
    fn journal_of(&self, row: &Row) -> Link {
        let to_ms = row.from.0.saturating_add(self.window.step_ms);
        self.frame.journal.with("from", row.from.0).with("to", to_ms)
    }
}

/// One step, as a row of the data table. `charts.js` also reads the values under the pointer from
/// that table.
struct Row {
    step: usize,
    from: Time,
    time: String,
    has_data: bool,
    cells: Vec<String>,
}

/// The vertical axis. It runs from its first tick to its last.
struct Axis {
    ticks: Vec<f64>,
    logarithmic: bool,
}

impl Axis {
    /// An axis from zero to at least `high`, with at most five gaps of 1, 2 or 5 times a power of
    /// ten.
    fn linear(high: f64) -> Self {
        let power = 10_f64.powf((high / 5.0).log10().floor());
        let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power * 5.0 >= high);
        let gap = factor.unwrap_or(10.0) * power;
        let ticks = (0..=(high / gap).ceil() as u8).map(|tick| f64::from(tick) * gap);
        Self { ticks: ticks.collect(), logarithmic: false }
    }

    /// A logarithmic axis with a tick at each power of ten.
    fn decades(low: f64, high: f64) -> Self {
        let powers = low.log10().floor() as i32..=high.log10().floor() as i32 + 1;
        Self { ticks: powers.map(|power| 10_f64.powi(power)).collect(), logarithmic: true }
    }

    /// The distance of a value from the top of the square.
    fn y(&self, value: f64) -> f64 {
        let [low, .., high] = self.ticks[..] else { return SIDE };
        let share = if self.logarithmic { (value / low).log(high / low) } else { value / high };
        SIDE * (1.0 - share.clamp(0.0, 1.0))
    }
}

/// Whether some statistics of the window are lost. Even a short gap may hide the very request that
/// a visitor looks for.
pub(crate) fn has_gap(window: &Window) -> bool {
    window.lost_total_ms() > 0
}

/// The text for a period without data: `words`, such as "No traffic", unless statistics were lost.
/// In that case there may have been traffic, so the text says only that none was recorded.
pub(crate) fn idle(window: &Window, words: &'static str) -> &'static str {
    if has_gap(window) { "None recorded" } else { words }
}

/// The tooltip of the marker for a change in the cluster. The start of a node gets no marker, since
/// it changes nothing for clients.
fn describe(Change { kind, name, .. }: &Change) -> Option<String> {
    match kind {
        ChangeKind::Start => None,
        ChangeKind::Election => Some(format!("Node {name} became the leader")),
        ChangeKind::Binding => Some(format!("The binding {name} changed")),
    }
}

/// A path through the middle of each step, broken where there is no value.
fn line(values: &[Option<f64>], axis: &Axis) -> String {
    let width = SIDE / values.len() as f64;
    let points = values.iter().enumerate().filter_map(|(step, value)| {
        let (x, y) = ((step as f64 + 0.5) * width, axis.y((*value)?));
        Some(match (values[..step].last(), values.get(step + 1)) {
            (Some(Some(_)), _) => format!("L{x:.0} {y:.0}"),
            (_, Some(Some(_))) => format!("M{x:.0} {y:.0}"),
            // A value without neighbours becomes a dash.
            _ => format!("M{:.0} {y:.0}h{:.0}", x - width * 0.4, width * 0.8),
        })
    });
    points.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(kind: Kind, unit: Unit, series: &[&[Option<f64>]]) -> Chart<'static> {
        let (from, steps) = (Time(10_000), series[0].len());
        let window = Window {
            from,
            to: from,
            step_ms: 10_000,
            steps,
            nodes: vec![],
            missing_nodes: vec![],
            domains_capped: false,
            lost_ms: vec![],
            changes: vec![],
        };
        let series = series.iter().map(|it| Series {
            name: "<b>".into(),
            colour: None,
            values: it.to_vec(),
        });
        let (window, series) = (Box::leak(Box::new(window)), series.collect());
        let zone = Box::leak(Box::new(Zone::UTC));
        let frame = Frame { zone, zoom: link(""), journal: link("journal"), outages: &[] };
        Chart { id: "c", title: "C", note: "", kind, unit, window, frame, series, empty: "Idle" }
    }

    fn labels(ticks: Vec<(f64, String)>) -> String {
        ticks.into_iter().map(|tick| tick.1).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn ticks_are_round_and_cover_the_values() {
        for (unit, low, high, expected) in [
            (Unit::PerSecond, 0.1, 0.27, "0, 0.1/s, 0.2/s, 0.3/s"),
            (Unit::PerSecond, 1.0, 5_001.0, "0, 2k/s, 4k/s, 6k/s"),
            (Unit::Micros, 900.0, 1_400.0, "0.1 ms, 1 ms, 10 ms"),
            (Unit::Micros, 1_200.0, 800_000.0, "1 ms, 10 ms, 100 ms, 1 s"),
        ] {
            let chart = chart(Kind::Lines, unit, &[&[Some(low), Some(high)]]);
            assert_eq!(labels(chart.value_ticks(&chart.axis().expect("values"))), expected);
        }
        let ticks = |steps| chart(Kind::Lines, Unit::Micros, &[&vec![None; steps]]).time_ticks();
        assert_eq!(labels(ticks(6)), "00:00:20, 00:00:40, 00:01:00");
        assert_eq!(labels(ticks(360)), "00:15, 00:30, 00:45");
        assert_eq!(labels(ticks(8_640 * 7)), "3 Jan, 5 Jan, 7 Jan");
    }

    #[test]
    fn lines_break_at_gaps_and_bars_stack() {
        let values = [Some(1.0), Some(2.0), None, Some(4.0), None];
        assert_eq!(line(&values, &Axis::linear(4.0)), "M100 750L300 500M620 0h160");
        let stack = chart(Kind::Stacked, Unit::PerSecond, &[&[Some(1.0)], &[Some(3.0)]]);
        let paths = stack.paths(&stack.axis().expect("values"));
        assert_eq!(paths, ["M437.5 1000V750h125.0V1000z", "M437.5 750V0h125.0V750z"]);
        assert!(!stack.draw().contains("<b>"));
    }

    #[test]
    fn an_outage_is_shaded_and_missing_figures_are_no_idle_time() {
        let mut chart = chart(Kind::Stacked, Unit::PerSecond, &[&[None; 4]]);
        let window = Window { lost_ms: vec![1, 0, 0, 10_000], ..chart.window.clone() };
        let outage = Time(20_000)..Time(40_000);
        chart.frame.outages = std::slice::from_ref(&outage);
        chart.window = &window;
        let html = chart.draw();
        assert_eq!(html.matches("<rect").count(), 1);
        assert!(html.contains(r#"x="25.0%" width="50.0%""#) && !html.contains("Idle"), "{html}");
    }

    #[test]
    fn no_data_is_said_in_words() {
        for values in [&[][..], &[None], &[Some(0.0)]] {
            let html = chart(Kind::Lines, Unit::Micros, &[values]).draw();
            assert!(html.contains("Idle") && !html.contains("NaN"), "{html}");
        }
    }
}
