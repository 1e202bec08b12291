//! What is refused and why: by reason, by domain, and single requests with their policy.

use super::changes::Changes;
use super::gate;
use super::period::Period;
use super::prelude::*;
use crate::chart::{Chart, Frame, Kind, Series};
use crate::format::Unit;
use api::{Code, RefusalKind, RefusalReason, Refusals, Window};

const FILTERS: [&str; 4] = ["resource", "client_id", "policy", "kind"];
/// Contention is left out: it is normal, and would dwarf the rest.
const CHARTED: [(RefusalKind, &str); 4] = [
    (RefusalKind::Shed, "Shed"),
    (RefusalKind::Policy, "Denied by policy"),
    (RefusalKind::Unavailable, "Unavailable"),
    (RefusalKind::Client, "Client error"),
];

#[derive(Template)]
#[template(path = "shedding.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    refusals: Refusals,
    /// `None` for a period that the leader's memory does not reach.
    leader: Option<Block<api::Gate>>,
    report: Block<api::HealthReport>,
    changes: Changes,
    period: Period,
    limit: u64,
    filtered: bool,
}

/// The requests of one domain that were shed for one reason.
struct Cause<'a> {
    counted: &'a api::DomainRefusals,
    /// The binding that shed the last of them, if the visitor may open it.
    binding: Option<&'a str>,
    /// Whether the domain gets no grant at all.
    whole: bool,
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    let filtered = cx.has_any(&FILTERS);
    // A search for one request looks further back.
    let period = Period::read(cx, if filtered { format::DAY_MS } else { Window::DEFAULT_MS })?;
    let limit = cx.number("limit")?.unwrap_or(10);
    let call = period.get(cx, "/v1/refusals").pass(&FILTERS).query("domain", cx.domain());
    let gate = async {
        let is_in_memory = matches!(period, Period::Last(ms) if ms <= Window::MAX_MS);
        if is_in_memory { Some(period.get(cx, "/v1/gate").send().await) } else { None }
    };
    let (refusals, leader, report) =
        join!(call.query("limit", limit).send(), gate, cx.get("/v1/health").send());
    let refusals: Refusals = refusals?;
    let changes = Changes::read(cx, period, &refusals.window).await;
    cx.page(Page { cx, refusals, leader, report, changes, period, limit, filtered })
}

/// A reason's name and meaning.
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
        "policy" => ("Shed by policy", "A policy told the client to retry later"),
        "policy_denied" => ("Denied by policy", "The request broke a policy's rule"),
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
    /// For a link that adds a filter, which would otherwise change the default.
    fn window_ms(&self) -> String {
        let Period::Last(ms) = self.period else { return String::new() };
        ms.to_string()
    }

    fn shedding_rate(&self) -> String {
        let mean = self.refusals.window.mean(&self.points("shed"));
        mean.map_or_else(|| "–".to_owned(), |mean| Unit::PerSecond.show(mean))
    }

    fn main_cause(&self) -> Option<&RefusalReason> {
        self.refusals.reasons.iter().find(|it| it.kind == RefusalKind::Shed)
    }

    /// The most frequent first. The health report only adds details, so the page works without it.
    fn causes(&self) -> Vec<Cause<'_>> {
        let chosen = self.cx.domain();
        let mut causes = Vec::new();
        for counted in &self.refusals.domains {
            let domain = counted.domain.as_deref();
            let is_chosen = chosen.is_empty() || domain == Some(chosen);
            if counted.kind != RefusalKind::Shed || !is_chosen {
                continue;
            }
            let mut reported = self.report.iter().flat_map(|report| &report.shedding);
            let details = reported
                .find(|it| Some(it.domain.as_str()) == domain && it.reason == counted.reason);
            causes.push(Cause {
                counted,
                binding: details
                    .and_then(|it| it.binding.as_deref())
                    .filter(|_| !self.cx.has_scope()),
                whole: details.is_some_and(|it| it.whole),
            });
        }
        causes
    }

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
pub(super) fn key(recent: &[api::Refusal], index: &usize) -> String {
    let rest = &recent[*index..];
    format!("{:?}{}", rest[0], rest.iter().filter(|other| **other == rest[0]).count())
}

/// Stacks the kinds of refusal that occurred, each in its own colour.
pub(super) fn chart(cx: &Context<'_>, refusals: &Refusals) -> String {
    let Refusals { window, reasons, .. } = refusals;
    let kinds = CHARTED.into_iter().filter(|(kind, _)| reasons.iter().any(|it| it.kind == *kind));
    let series = kinds.map(|(kind, name)| Series {
        name: name.to_owned(),
        colour: Some(kind.as_str()),
        // A flood just before a crash of the leader must not vanish in the gap.
        values: window.rates_at_least(points(refusals, |it| it.kind == kind)),
    });
    Chart {
        id: "refusals",
        title: "Refusals",
        note: "Excluding contention",
        kind: Kind::Stacked,
        unit: Unit::PerSecond,
        window,
        frame: Frame::of(cx),
        series: series.collect(),
        empty: "Nothing shed or denied",
    }
    .draw()
}

/// The newest refusals in the last day. `cause` is `policy` or `binding`.
pub(super) async fn recent(
    cx: &Context<'_>,
    cause: &'static str,
    name: &str,
) -> Block<Vec<api::Refusal>> {
    let call = cx.get("/v1/refusals").query("window_ms", format::DAY_MS).query("limit", 5);
    Ok(call.query(cause, name).send::<Refusals>().await?.recent)
}
