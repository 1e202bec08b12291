//! Explains the reasons for which the service refuses requests, and draws the chart of refusals.
//!
//! The API groups the reasons into kinds. To *shed* a request is to refuse it because of load.
//! *Contention* means that the lock was held by somebody else.

use super::figures::Figures;
use crate::chart::{Chart, Frame, Kind, Series};
use crate::context::Context;
use crate::format::Unit;
use leasehold_wire::api::{Code, Problem, RefusalKind, RefusalReason, Refusals};

/// The kinds that the chart shows, with their labels. Contention is left out, because it is normal
/// and would dwarf the rest.
const CHARTED: [(RefusalKind, &str); 4] = [
    (RefusalKind::Shed, "Shed"),
    (RefusalKind::Policy, "Denied by policy"),
    (RefusalKind::Unavailable, "Unavailable"),
    (RefusalKind::Client, "Client error"),
];

/// The label of a reason, and a sentence that explains it. The sentence is empty for a reason that
/// is not listed here.
pub(super) fn explain(reason: &str) -> (&str, &'static str) {
    match reason {
        "queue_full" => ("Queue full", "Too many waiters for one lock"),
        "client" => ("Client limit", "Too many waiters from one client"),
        "capacity" => ("At capacity", "Too many grants, leases or waiters, or too little memory"),
        "connections" => ("Connection limit", "Too many connections to a node"),
        "overloaded" => ("Overloaded", "The Raft log or a node was overloaded"),
        "domain" => ("Domain's share", "The domain exceeded its share of the Raft log"),
        "timeout" => ("Too slow", "The Raft log could not meet the client's deadline"),
        "wait" => ("Wait too long", "The predicted wait exceeded the client's limit"),
        "holders" => {
            ("Slow resource", "The resource behind the locks had no room for more holders")
        }
        "policy" => ("Shed by policy", "A policy told the client to retry later"),
        "policy_denied" => ("Denied by policy", "The request broke a policy's rule"),
        "not_yet" => ("Not yet", "A policy paused the lock, and told the client when to retry"),
        "policy_unavailable" => ("Policy failed", "A policy gave no verdict"),
        "no_leader" => ("No leader", "An election was under way, or a quorum was missing"),
        "outcome_unknown" => ("Not confirmed", "The request may or may not have taken effect"),
        "not_ready" => ("Not ready", "The node could not serve yet"),
        "shutting_down" => ("Shutting down", "The node was being stopped"),
        "grant_ended" => ("No live grant", "The token's grant had ended, or was never issued"),
        "held" => ("Lock held", "The client chose not to wait"),
        Problem::ALREADY_RAN => ("Already ran", "The request would have repeated a run of the job"),
        "wait_timeout" => ("Wait timed out", "The lock stayed held"),
        _ => {
            let code = Code::ALL.iter().find(|code| code.as_str() == reason);
            (code.map_or(reason, |code| code.title()), "")
        }
    }
}

/// The refusals of one kind, without those in which a policy told the client to come back later
/// (`not_yet`). Such a policy works as intended, so its refusals are not shown as trouble.
pub(super) fn of_kind(
    refusals: &Refusals,
    kind: RefusalKind,
) -> impl Iterator<Item = &RefusalReason> {
    refusals.reasons.iter().filter(move |it| it.kind == kind && it.reason != Problem::NOT_YET)
}

/// The number of refusals of one kind in each time step.
pub(super) fn points(refusals: &Refusals, kind: RefusalKind) -> Vec<u64> {
    let sum = |step| of_kind(refusals, kind).filter_map(|reason| reason.points.get(step)).sum();
    (0..refusals.window.steps).map(sum).collect()
}

/// Stacks the kinds of refusal that occurred, each in its own colour.
pub(super) fn chart(cx: &Context<'_>, figures: &Figures) -> String {
    let refusals = &figures.refusals;
    let window = &refusals.window;
    let kinds = CHARTED.into_iter().filter(|(kind, _)| of_kind(refusals, *kind).next().is_some());
    let series = kinds.map(|(kind, name)| Series {
        name: name.to_owned(),
        colour: Some(kind.as_str()),
        // Followers count refusals even while the leader's statistics are lost. This kind of rate
        // keeps them, so that a flood just before a crash of the leader is still drawn.
        values: window.rates_at_least(points(refusals, kind)),
    });
    Chart {
        id: "refusals",
        title: "Refusals",
        note: "Excluding contention",
        kind: Kind::Stacked,
        unit: Unit::PerSecond,
        window,
        frame: Frame::of(cx, &figures.outages),
        series: series.collect(),
        empty: "Nothing shed or denied",
    }
    .draw()
}
