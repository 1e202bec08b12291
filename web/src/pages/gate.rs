//! The leader's gate in words and in a chart.

use crate::chart::{Chart, Frame, Kind, Series};
use crate::context::Context;
use crate::format::Unit;
use leasehold_wire::api::{Gate, GatePoint, GateState};

/// The name of a state, its tone and its meaning.
pub(super) fn explain(state: &GateState) -> (&'static str, &'static str, &'static str) {
    match state {
        // It is not green, because policies and bounds may still shed.
        GateState::Normal => ("Keeping up", "", "The log is not overloaded"),
        GateState::Shedding => ("Shedding", "warn", "Excess requests are refused"),
        GateState::Stalled => ("Stalled", "bad", "Disk or quorum is not responding"),
    }
}

pub(super) fn chart(cx: &Context<'_>, gate: &Gate) -> String {
    let series = |name: &str, pick: fn(&GatePoint) -> f64| Series {
        name: name.to_owned(),
        colour: None,
        values: gate.points.iter().map(|point| point.as_ref().map(pick)).collect(),
    };
    Chart {
        id: "seats",
        title: "Limit and in flight",
        note: "Acquires",
        kind: Kind::Lines,
        unit: Unit::Plain,
        window: &gate.window,
        frame: Frame::of(cx, &[]),
        series: vec![
            series("Limit", |it| it.limit as f64),
            series("In flight", |it| it.in_flight as f64),
        ],
        empty: "No data yet",
    }
    .draw()
}
