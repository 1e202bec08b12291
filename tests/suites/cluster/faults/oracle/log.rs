//! What the callers and the operator know. Times are milliseconds of the wall clock, which the
//! nodes share with them.
//!
//! All tolerance comes from this log. If a gap that a node reports could excuse a count, then the
//! more the journal lost, the less would be checked.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::UNIX_EPOCH;

use leasehold_client::wire::api::Time;
use leasehold_harness::{Response, Value};

/// A node counts a request around the time at which it answers, and by a clock of its own.
const COUNTED_WITHIN_MS: u64 = 100;
/// A node samples its role once a second.
pub(super) const SAMPLE_MS: u64 = 1_000;
/// On a busy machine, a sample may come that late.
pub(super) const LATE_MS: u64 = 2 * SAMPLE_MS;
/// Readers share a result, so an answer may be this old.
pub(super) const SHARED_MS: u64 = 2_000;
/// A crash may take the record of this much time before it, and leaves no longer gap.
pub(super) const LOST_MS: u64 = 8_000;

#[derive(Default)]
pub(super) struct Log {
    pub(super) calls: Vec<Call>,
    pub(super) waits: Vec<Wait>,
    pub(super) outages: Vec<Outage>,
    pub(super) crashes: Vec<Crash>,
    /// The grants that have expired and were renewed too late. Their times last until that renewal.
    pub(super) lapses: Vec<Call>,
    /// The leader between the steps, oldest first.
    pub(super) leaders: Vec<Leader>,
    pub(super) shown: Vec<Shown>,
    pub(super) actions: Vec<Action>,
    /// What followers answered while they were cut off from a working quorum.
    pub(super) journals_in_isolation: Vec<Value>,
}

/// One acquire, renewal or release.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) node: u64,
    pub(super) lock: &'static str,
    pub(super) client: String,
    pub(super) time: Span,
    pub(super) outcome: Outcome,
    pub(super) is_acquire: bool,
    /// The token that it was granted.
    pub(super) token: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Granted,
    Released,
    Held,
    Shed,
    Denied,
    NoLeader,
    /// A renewal or release of a grant that drains, has ended or never was.
    Mistaken,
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
    /// The nodes that ran meanwhile, and so can lose their record of it in a later crash.
    pub(super) witnesses: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Crash {
    pub(super) node: u64,
    pub(super) time: Span,
    /// Whether the process has served as the leader, which records the calls to other nodes too.
    pub(super) has_led: bool,
}

/// A node that was seen to lead.
#[derive(Debug, Clone, Copy)]
pub(super) struct Leader {
    pub(super) node: u64,
    /// Raft's term, which each election raises.
    pub(super) term: u64,
    pub(super) seen_ms: u64,
}

/// The counts that one node showed for the night so far.
pub(super) struct Shown {
    pub(super) node: u64,
    pub(super) time: Span,
    pub(super) counts: BTreeMap<&'static str, u64>,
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

impl Log {
    /// Whether a crash may have taken the record of this call.
    pub(super) fn may_lack(&self, call: &Call) -> bool {
        self.crashes.iter().any(|crash| {
            let has_recorded = crash.has_led || crash.node == call.node;
            has_recorded && crash.lost().meets(call.time.widened(COUNTED_WITHIN_MS))
        })
    }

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

impl Crash {
    /// The time whose record it may have taken.
    pub(super) fn lost(&self) -> Span {
        Span { from: self.time.from - LOST_MS, to: self.time.to }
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
            ("not_holder" | "grant_ended", _) | ("conflict", "draining") => Self::Mistaken,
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

    pub(super) fn has(self, ms: u64) -> bool {
        (self.from..=self.to).contains(&ms)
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

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64
}

/// Empty if the field is absent, as the journal's `actions` are when there are none.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The entries of one kind in a journal, newest first.
pub(super) fn entries(journal: &Value, kind: &str) -> Vec<Value> {
    let all = items(&journal["entries"]).iter().chain(items(&journal["actions"]));
    all.filter(|entry| entry["kind"] == kind).cloned().collect()
}

/// The sum of the rows of one kind.
pub(super) fn sum_of(rows: &Value, kind: &str) -> u64 {
    items(rows).iter().filter(|row| row["kind"] == kind).map(|row| count(&row["count"])).sum()
}

/// The number of a journal's events of one kind.
pub(super) fn total(journal: &Value, kind: &str) -> u64 {
    sum_of(&journal["entries"], kind) + sum_of(&journal["actions"], kind)
}

/// Removes the entry of one event, so that it cannot stand for a second one.
pub(super) fn take_oldest(
    listed: &mut Vec<Value>,
    time: Span,
    is_same: impl Fn(&Value) -> bool,
) -> Option<Value> {
    let is_then = |entry: &Value| Span::of(entry).meets(time.widened(SAMPLE_MS));
    let found = listed.iter().rposition(|entry| is_same(entry) && is_then(entry));
    found.map(|index| listed.remove(index))
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn count(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}
