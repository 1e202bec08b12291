//! Shows the leader's admission control on the Performance page, in words and in a chart.
//!
//! The API calls admission control the *gate*. It limits how many acquires are in flight on the
//! leader, and refuses (sheds) the excess when requests arrive faster than the Raft log can commit
//! them.

use crate::chart::{Chart, Frame, Kind, Series};
use crate::context::Context;
use crate::format::Unit;
use leasehold_wire::api::{Gate, GatePoint, GateState};

/// The label of a state, the CSS class that colours it, and its meaning.
pub(super) fn explain(state: &GateState) -> (&'static str, &'static str, &'static str) {
    match state {
        // This state is not green, which would suggest that nothing is refused. Policies and other
        // limits may still shed requests.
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
