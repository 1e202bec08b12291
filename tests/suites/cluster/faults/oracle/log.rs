//! What the callers and the operator know. Times are milliseconds of the wall clock, which the
//! nodes share with them.

use std::ops::RangeInclusive;
use std::time::UNIX_EPOCH;

use leasehold_client::wire::api::Time;
use leasehold_harness::{Response, Value};

/// A node counts a request around the time at which it answers, and by a clock of its own.
const COUNTED_WITHIN_MS: u64 = 100;

#[derive(Default)]
pub(super) struct Log {
    pub(super) calls: Vec<Call>,
    pub(super) waits: Vec<Wait>,
    pub(super) outages: Vec<Outage>,
    /// Each with its node.
    pub(super) crashes: Vec<(u64, Span)>,
    pub(super) actions: Vec<Action>,
    /// What followers answered while they were cut off from a working quorum.
    pub(super) journals_in_isolation: Vec<Value>,
}

/// One acquire or release.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) node: u64,
    pub(super) lock: &'static str,
    pub(super) client: String,
    pub(super) time: Span,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Granted,
    Released,
    Held,
    Shed,
    Denied,
    NoLeader,
    /// The credential is known, but has expired or has another scope.
    BadCredential,
    Stranger,
    /// The cluster may have counted it as anything, or not at all.
    Unknown,
}

/// A granted wait, during most of which the culprit held the lock.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) call: Call,
    pub(super) culprit: String,
    pub(super) held_ms: u64,
}

/// A time in which no node can have led.
#[derive(Debug)]
pub(super) struct Outage {
    pub(super) time: Span,
    /// The nodes whose records prove it.
    pub(super) witnesses: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Action {
    /// As in the audit log.
    pub(super) name: &'static str,
    pub(super) lock: Option<&'static str>,
    pub(super) time: Span,
}

/// It includes both ends.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// The times that the journal marks as lost.
pub(super) struct Gaps(Vec<Value>);

impl Log {
    /// How many of the chosen calls a true count can have. `is_lost` tells those that it may lack.
    pub(super) fn bounds(
        &self,
        outcomes: &[Outcome],
        is_chosen: impl Fn(&Call) -> bool,
        is_lost: impl Fn(&Call) -> bool,
    ) -> RangeInclusive<u64> {
        let chosen = || self.calls.iter().filter(|call| is_chosen(call));
        let known = || chosen().filter(|call| outcomes.contains(&call.outcome));
        let unknown = chosen().filter(|call| call.outcome == Outcome::Unknown).count();
        let least = known().filter(|call| !is_lost(call)).count();
        // The leader may count its success, and a follower the missing answer.
        least as u64..=(known().count() + 2 * unknown) as u64
    }
}

impl Outcome {
    pub(super) fn of(answer: &Response) -> Self {
        let body = answer.json();
        match (text(&body["code"]), text(&body["reason"])) {
            ("", _) if body["released"] == true => Self::Released,
            ("", _) if answer.header("fencing-token").is_some() => Self::Granted,
            ("held", _) => Self::Held,
            ("shed", "queue_full") => Self::Shed,
            ("policy_denied", _) => Self::Denied,
            ("no_leader", _) => Self::NoLeader,
            ("unauthenticated", "expired") | ("forbidden", "scope") => Self::BadCredential,
            ("unauthenticated", _) => Self::Stranger,
            ("invalid_request", _) => panic!("{answer}"),
            _ => Self::Unknown,
        }
    }
}

impl Span {
    pub(super) fn since(from: u64) -> Self {
        Self { from, to: now_ms() }
    }

    /// That of an entry, a gap or a window.
    pub(super) fn of(value: &Value) -> Self {
        let read = |names: [&str; 2]| {
            let time = names.iter().find_map(|name| Time::parse(text(&value[name])));
            time.unwrap_or_else(|| panic!("no time in {value}")).0
        };
        Self { from: read(["at", "from"]), to: read(["until", "to"]) }
    }

    pub(super) fn ms(self) -> u64 {
        self.to.saturating_sub(self.from)
    }

    pub(super) fn widened(self, ms: u64) -> Self {
        Self { from: self.from - ms, to: self.to + ms }
    }

    pub(super) fn meets(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    pub(super) fn covers(self, other: Self) -> bool {
        self.from <= other.from && other.to <= self.to
    }
}

impl std::fmt::Debug for Span {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} for {} ms", Time(self.from), self.ms())
    }
}

impl Gaps {
    pub(super) fn of(journal: &Value) -> Self {
        Self(items(&journal["gaps"]).to_vec())
    }

    /// A call is recorded by the node that got it, or by the leader.
    pub(super) fn hide(&self, call: &Call) -> bool {
        let mut gaps = self.during(call.time.widened(COUNTED_WITHIN_MS));
        gaps.any(|gap| gap["leader"] == true || gap["node"] == call.node)
    }

    pub(super) fn hide_any_of(&self, nodes: &[u64], time: Span) -> bool {
        self.during(time).any(|gap| gap["node"].as_u64().is_none_or(|id| nodes.contains(&id)))
    }

    fn during(&self, time: Span) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |gap| Span::of(gap).meets(time))
    }
}

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64
}

/// Empty if the field is absent, as the journal's `actions` are when there are none.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn count(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}
