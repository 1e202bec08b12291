//! What is refused and why: by reason, by domain, and single requests with their policy.

use super::gate;
use super::prelude::*;
use crate::chart::{Chart, Kind, Series};
use crate::format::Unit;
use wire::{Code, RefusalKind, RefusalReason, Refusals, Window};

const FILTERS: [&str; 4] = ["resource", "client_id", "policy", "kind"];
/// The style sheet has one more colour, for all other reasons.
const CHARTED_MAX: usize = 5;

#[derive(Template)]
#[template(path = "shedding.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    refusals: Refusals,
    leader: Block<wire::Gate>,
    window_ms: u64,
    limit: u64,
    filtered: bool,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let filtered = cx.has_any(&FILTERS);
    // A search for one request looks as far back as it can.
    let default_ms = if filtered { Window::MAX_MS } else { Window::DEFAULT_MS };
    let window_ms = cx.number("window_ms")?.unwrap_or(default_ms);
    let limit = cx.number("limit")?.unwrap_or(10);
    let call = cx.get("/v1/refusals").pass(&FILTERS).query("domain", cx.domain());
    let (refusals, leader) = join!(
        call.query("window_ms", window_ms).query("limit", limit).send(),
        cx.get("/v1/gate").query("window_ms", window_ms).send(),
    );
    cx.page(Page { cx, refusals: refusals?, leader, window_ms, limit, filtered })
}

/// A reason's name and meaning.
pub(super) fn explain(reason: &str) -> (&str, &'static str) {
    match reason {
        "queue_full" => ("Queue full", "Too many waiters for one lock"),
        "client" => ("Client limit", "Too many waiters from one client"),
        "capacity" => ("At capacity", "Too many grants, leases or waiters"),
        "connections" => ("Connection limit", "Too many connections to a node"),
        "overloaded" => ("Overloaded", "More was asked than the log or a node could do"),
        "domain" => ("Domain's share", "The domain flooded the log"),
        "timeout" => ("Too slow", "The log could not meet the client's deadline"),
        "wait" => ("Wait too long", "The lock would not have come in time"),
        "policy" => ("Shed by policy", "A policy told the client to retry later"),
        "policy_denied" => ("Denied by policy", "The request broke a rule"),
        "policy_unavailable" => ("Policy failed", "A policy gave no verdict"),
        "held" => ("Lock held", "The client chose not to wait"),
        "wait_timeout" => ("Wait timed out", "The lock stayed held"),
        _ => {
            let code = Code::ALL.iter().find(|code| code.as_str() == reason);
            (code.map_or(reason, |code| code.title()), "")
        }
    }
}

impl Page<'_> {
    /// The refusals of a kind in each step.
    fn points(&self, kind: &str) -> Vec<u64> {
        points(&self.refusals, |reason| reason.kind.as_str() == kind)
    }

    /// `None` if no step with requests is whole.
    fn share(&self, points: &[u64]) -> Option<String> {
        let Refusals { window, request_points, .. } = &self.refusals;
        let (refused, all) = (window.whole_sum(points), window.whole_sum(request_points));
        (all > 0).then(|| format::percent(refused as f64 / all.max(refused) as f64))
    }
}

/// The sum of some reasons in each step.
pub(super) fn points(refusals: &Refusals, pick: impl Fn(&RefusalReason) -> bool) -> Vec<u64> {
    let picked = || refusals.reasons.iter().filter(|reason| pick(reason));
    let sum = |step| picked().filter_map(|reason| reason.points.get(step)).sum();
    (0..refusals.window.steps).map(sum).collect()
}

/// Identifies a recent refusal. A batch can yield several equal ones.
pub(super) fn key(recent: &[wire::Refusal], index: &usize) -> String {
    let rest = &recent[*index..];
    format!("{:?}{}", rest[0], rest.iter().filter(|other| **other == rest[0]).count())
}

/// Leaves out contention: it is normal, and would dwarf the rest.
pub(super) fn chart(cx: &Context<'_>, refusals: &Refusals) -> String {
    let Refusals { window, reasons, .. } = refusals;
    let mut reasons: Vec<_> =
        reasons.iter().filter(|it| it.kind != RefusalKind::Contention).collect();
    let others = reasons.split_off(reasons.len().min(CHARTED_MAX));
    // Colours must not swap when one reason overtakes another.
    reasons.sort_by_key(|it| (it.kind, &it.reason));
    let named = reasons.chunks(1).map(|one| (explain(&one[0].reason).0, one));
    let groups = named.chain((!others.is_empty()).then_some(("Other", &others[..])));
    let series = groups.map(|(name, group)| {
        let sum = |step: usize| group.iter().filter_map(|it| it.points.get(step)).sum();
        Series { name: name.to_owned(), values: window.rates((0..window.steps).map(sum)) }
    });
    Chart {
        id: "refusals",
        title: "Refusals",
        note: "Excluding contention",
        kind: Kind::Stacked,
        unit: Unit::PerSecond,
        window,
        zone: &cx.zone,
        series: series.collect(),
        empty: "Nothing shed or denied",
    }
    .draw()
}

/// The newest refusals by `policy`, or else those of the page's resource and client.
pub(super) async fn recent(cx: &Context<'_>, policy: Option<&str>) -> Block<Vec<wire::Refusal>> {
    let call = cx.get("/v1/refusals").query("window_ms", wire::Window::MAX_MS).query("limit", 5);
    let call = match policy {
        Some(policy) => call.query("policy", policy),
        None => call.pass(&["resource", "client_id"]),
    };
    Ok(call.send::<Refusals>().await?.recent)
}
