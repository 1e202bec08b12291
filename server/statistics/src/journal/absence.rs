//! Finds the outage that a new leader has ended.
//!
//! An *absence* is a time in which one node had no leader, because it was down or frozen, or had
//! lost it. Each node tells its absences from its own record. The cluster serves only while a
//! majority has a leader, so an *outage* is a time in which half of the voters or more were absent.
//! A node that does not answer counts as present, so a missing record never makes an outage.

use super::coverage::{Coverage, End, Role, Run, SAVING_MS};
use super::timeline::{ClusterEvent, OUTAGE_MS_MIN, What};
use leasehold_wire::api::{AbsenceCause, AbsentNode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// A node tells an absence for this long after its end. So if a leader crashes before it has saved
/// an outage, the next one records it.
const TOLD_FOR_MS: u64 = 60_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(crate) node: u64,
    /// `None` if the node has lost its leader while it ran.
    pub(crate) cause: Option<AbsenceCause>,
    /// The time for which the absence is certain.
    pub(crate) time_ms: Range<u64>,
    /// The end of the node's record. A crash lies between this and the start of `time_ms`.
    recorded_ms: u64,
}

/// The recent absences of the node whose present run is `run`, newest first. `served_ms` is a time
/// at which its Raft log shows that the cluster served.
pub(crate) fn absences(coverage: &Coverage, run: Run, served_ms: u64, now_ms: u64) -> Vec<Absence> {
    let own = Vec::from_iter(coverage.spans().iter().filter(|span| span.run.node == run.node));
    let mut absences = Vec::new();
    let mut to_ms = now_ms;
    for (index, led) in own.iter().enumerate().rev().filter(|it| it.1.role != Role::Leaderless) {
        let until_ms = std::mem::replace(&mut to_ms, led.from_ms.min(now_ms));
        let next = own.get(index + 1).filter(|next| next.run == led.run);
        let (mut cause, mut from_ms) = match (led.end, next) {
            _ if until_ms + TOLD_FOR_MS < now_ms => break,
            (Some(End::ClockSet), _) => continue,
            (Some(End::Shutdown), _) => (Some(AbsenceCause::Stop), led.to_ms),
            (Some(End::Freeze), _) => (Some(AbsenceCause::Freeze), led.to_ms),
            (_, Some(next)) => (None, next.from_ms),
            (_, None) if led.run == run => continue,
            (_, None) => (Some(AbsenceCause::Crash), coverage.latest_end(led)),
        };
        // The node has run for longer than its record.
        if (from_ms + SAVING_MS..=until_ms).contains(&served_ms) {
            (cause, from_ms) = (None, served_ms);
        }
        let time_ms = from_ms..until_ms;
        absences.push(Absence { node: run.node, cause, time_ms, recorded_ms: led.to_ms });
    }
    absences.retain(|absence| !absence.time_ms.is_empty());
    absences
}

impl Absence {
    /// Whether this absence had begun when `other` did.
    ///
    /// The moment of a crash is unknown. But if another node lost its leader within that time, and
    /// had none until the crash was certain, the crash is taken to have come first.
    fn precedes(&self, other: &Self) -> bool {
        let was_noticed = self.cause == Some(AbsenceCause::Crash)
            && other.cause.is_none()
            && self.recorded_ms <= other.time_ms.start + OUTAGE_MS_MIN;
        self.time_ms.start <= if was_noticed { other.time_ms.end } else { other.time_ms.start }
    }
}

/// The outages that these absences of some of the `voters` prove. They may overlap. `is_complete`
/// says whether all voters have answered.
pub(crate) fn outages(absences: &[Absence], voters: usize, is_complete: bool) -> Vec<ClusterEvent> {
    let begun_by = |last: &Absence| {
        let mut ends_ms: BTreeMap<u64, u64> = BTreeMap::new();
        for absence in absences.iter().filter(|absence| absence.precedes(last)) {
            let end_ms = ends_ms.entry(absence.node).or_default();
            *end_ms = absence.time_ms.end.min(last.time_ms.end).max(*end_ms);
        }
        let mut ends_ms = Vec::from_iter(ends_ms.into_values());
        ends_ms.sort_unstable();
        let end_ms = ends_ms.into_iter().nth_back(voters.checked_sub(1)? / 2)?;
        outage(absences, last, end_ms, is_complete)
    };
    absences.iter().filter_map(begun_by).collect()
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
    let mut nodes =
        Vec::from_iter(during.filter_map(|it| Some(AbsentNode::new(it.node, it.cause?))));
    nodes.sort_unstable();
    nodes.dedup();
    // A node notices the loss of its leader late, and a crash is dated at its latest.
    let is_exact = matches!(last.cause, Some(AbsenceCause::Stop | AbsenceCause::Freeze));
    let outage = What::Outage { at_least: !(is_exact && is_complete), nodes };
    (from_ms + OUTAGE_MS_MIN <= end_ms).then(|| outage.during(from_ms..end_ms))
}
