//! Finds the outage that a new leader has ended.
//!
//! An *absence* is a time in which one node had no leader, because it was down or frozen, or had
//! lost it. Each node reads its absences from its own record, and reports them to the new leader.
//! The cluster serves only while a majority has a leader, so an *outage* is a time in which a
//! majority was absent. A node that does not answer counts as present, so a missing record never
//! makes an outage.

use super::coverage::{Coverage, End, Role, Run, SAVING_MS, Span};
use super::timeline::{ClusterEvent, OUTAGE_MS_MIN, What};
use leasehold_wire::api::{AbsenceCause, AbsentNode};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// A node reports an absence for this long after its end. So if a leader crashes before it has
/// saved an outage, the next one records it.
const REPORTED_FOR_MS: u64 = 30_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(crate) node: u64,
    /// Why the node did not run. It is `None` if the node ran, and had only lost its leader.
    pub(crate) cause: Option<AbsenceCause>,
    /// The time for which the absence is certain.
    pub(crate) time_ms: Range<u64>,
    /// The node had a leader until this time or later.
    had_leader_until_ms: u64,
    /// The leader that the node followed after the absence, if any.
    followed: Option<Followed>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Followed {
    leader: u64,
    until_ms: u64,
}

/// The recent absences of the node whose present run is `run`. `served_ms` is a time at which its
/// Raft log shows that the cluster served.
pub(crate) fn absences(coverage: &Coverage, run: Run, served_ms: u64, now_ms: u64) -> Vec<Absence> {
    let had_leader = |span: &&Span| span.run.node == run.node && span.role != Role::Leaderless;
    let mut with_leader = Vec::from_iter(coverage.spans().iter().filter(had_leader));
    // If a clock was set back, the runs are not in the order of time.
    with_leader.retain(|span| span.from_ms <= now_ms);
    with_leader.sort_by_key(|span| span.to_ms);

    // An absence lies between one of these spans and the next.
    let mut absences = Vec::new();
    for (index, span) in with_leader.iter().enumerate() {
        let regained = with_leader.get(index + 1);
        let regained_ms = regained.map_or(now_ms, |next| next.from_ms);
        if regained_ms + REPORTED_FOR_MS < now_ms {
            continue;
        }
        let (mut cause, mut from_ms) = match (span.end, coverage.successor(span)) {
            (Some(End::ClockSet), _) => continue,
            (Some(End::Shutdown), _) => (Some(AbsenceCause::Stop), span.to_ms),
            (Some(End::Freeze), _) => (Some(AbsenceCause::Freeze), span.to_ms),
            // The run went on.
            (_, Some(next)) => (None, next.from_ms),
            // The node still has its leader.
            (_, None) if span.run == run => continue,
            (_, None) => (Some(AbsenceCause::Crash), coverage.latest_end(span)),
        };
        let had_leader_until_ms =
            if served_ms <= regained_ms { span.to_ms.max(served_ms) } else { span.to_ms };
        // If the Raft log shows service well after the record ends, the rest of the record is lost.
        // It then tells neither why nor when the node went away.
        if from_ms + SAVING_MS < had_leader_until_ms {
            cause = None;
            from_ms = had_leader_until_ms;
        }
        let time_ms = from_ms..regained_ms;
        if !time_ms.is_empty() {
            let followed = regained.and_then(|next| followed(coverage, next, run, now_ms));
            absences.push(Absence {
                node: run.node,
                cause,
                time_ms,
                had_leader_until_ms,
                followed,
            });
        }
    }
    absences
}

fn followed(coverage: &Coverage, span: &Span, run: Run, now_ms: u64) -> Option<Followed> {
    let Role::FollowerOf(leader) = span.role else { return None };
    let goes_on = span.run == run && coverage.successor(span).is_none();
    Some(Followed { leader, until_ms: if goes_on { now_ms } else { span.to_ms } })
}

impl Absence {
    /// A node follows the winner of an election before that begins to serve. Returns this absence,
    /// extended for as long as the winner's own absence, which is among `all`, went on.
    fn until_served(&self, all: &[Self]) -> Self {
        let Range { start, mut end } = self.time_ms;
        if let Some(Followed { leader, until_ms }) = self.followed
            && let Some(winner) =
                all.iter().find(|it| it.node == leader && it.time_ms.contains(&end))
        {
            end = winner.time_ms.end.min(until_ms);
        }
        Self { time_ms: start..end, ..*self }
    }

    /// Whether this absence had begun by the start of `other`. That is so for `other` itself.
    fn had_begun_by(&self, other: &Self) -> bool {
        self.time_ms.start <= other.time_ms.start || self.is_crash_noticed_by(other)
    }

    /// The moment of a crash is unknown, so its absence begins only when the crash is certain. But
    /// if another node lost its leader before that, and found no new one until then, it has noticed
    /// this crash.
    fn is_crash_noticed_by(&self, other: &Self) -> bool {
        let has_lost_leader = other.cause.is_none();
        self.cause == Some(AbsenceCause::Crash)
            && has_lost_leader
            && self.had_leader_until_ms <= other.time_ms.start + OUTAGE_MS_MIN
            && self.time_ms.start <= other.time_ms.end
    }
}

/// The outages that these absences of some of the `voters` prove. They may overlap. `is_complete`
/// says whether all voters have answered.
pub(crate) fn outages(absences: &[Absence], voters: usize, is_complete: bool) -> Vec<ClusterEvent> {
    let absences = &Vec::from_iter(absences.iter().map(|absence| absence.until_served(absences)));
    // An outage begins with the absence that completes a majority, which may be any of them.
    let outage_begun_by = |last: &Absence| {
        let end_ms = majority_absent_until_ms(absences, last, voters)?.min(last.time_ms.end);
        outage(absences, last, end_ms, is_complete)
    };
    absences.iter().filter_map(outage_begun_by).collect()
}

/// Names the `silent` voters in the outage that a leader has ended at `now_ms`. They cannot report
/// their absences, but may be its cause. One that has shut down has left a record of that.
pub(crate) fn name_silent(
    outages: &mut [ClusterEvent],
    silent: &[u64],
    coverage: &Coverage,
    now_ms: u64,
) {
    let absent = |id: &u64| match coverage.last_of(*id).and_then(|last| last.end) {
        Some(End::Shutdown) => AbsentNode::new(*id, AbsenceCause::Stop),
        _ => AbsentNode::new(*id, AbsenceCause::Silence),
    };
    for outage in outages.iter_mut().filter(|it| now_ms <= it.time_ms.end + OUTAGE_MS_MIN) {
        if let What::Outage { nodes, .. } = &mut outage.what {
            nodes.extend(silent.iter().map(absent));
        }
    }
}

/// Until when a majority of the `voters` was absent, if only `last` and the absences before it
/// count. Returns `None` if those are not of a majority.
fn majority_absent_until_ms(absences: &[Absence], last: &Absence, voters: usize) -> Option<u64> {
    let mut ends_by_node: BTreeMap<u64, u64> = BTreeMap::new();
    for absence in absences.iter().filter(|absence| absence.had_begun_by(last)) {
        let end_ms = ends_by_node.entry(absence.node).or_default();
        *end_ms = absence.time_ms.end.max(*end_ms);
    }
    let mut latest_first = Vec::from_iter(ends_by_node.into_values());
    latest_first.sort_unstable_by_key(|end_ms| Reverse(*end_ms));
    let majority = voters / 2 + 1;
    latest_first.get(majority - 1).copied()
}

/// The outage from the start of the absence `last` to `end_ms`, unless it is too short.
pub(crate) fn outage(
    absences: &[Absence],
    last: &Absence,
    end_ms: u64,
    is_complete: bool,
) -> Option<ClusterEvent> {
    let from_ms = last.time_ms.start;
    let during =
        absences.iter().filter(|it| it.time_ms.start <= end_ms && from_ms < it.time_ms.end);
    let nodes = during.filter_map(|it| Some(AbsentNode::new(it.node, it.cause?))).collect();
    // A node notices the loss of its leader late, and a crash is dated at its latest.
    let is_exact = matches!(last.cause, Some(AbsenceCause::Stop | AbsenceCause::Freeze));
    let outage = What::Outage { at_least: !(is_exact && is_complete), nodes };
    (from_ms + OUTAGE_MS_MIN <= end_ms).then(|| outage.during(from_ms..end_ms))
}
