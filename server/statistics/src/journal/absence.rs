//! Finds the outage that a new leader has ended.
//!
//! An *absence* is a time in which one node had no leader, because it was down or frozen, or had
//! lost it. Each node tells its absences from its own record. The cluster serves only while a
//! majority has a leader, so an *outage* is a time in which a majority was absent.
//! A node that does not answer counts as present, so a missing record never makes an outage.

use super::coverage::{Coverage, End, Role, Run, SAVING_MS, Span};
use super::timeline::{ClusterEvent, OUTAGE_MS_MIN, What};
use leasehold_wire::api::{AbsenceCause, AbsentNode};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// A node tells an absence for this long after its end. So if a leader crashes before it has saved
/// an outage, the next one records it.
const TOLD_FOR_MS: u64 = 30_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Absence {
    pub(crate) node: u64,
    /// `None` if the node has lost its leader while it ran.
    pub(crate) cause: Option<AbsenceCause>,
    /// The time for which the absence is certain.
    pub(crate) time_ms: Range<u64>,
    /// The node had a leader until this time or later.
    led_until_ms: u64,
}

/// The recent absences of the node whose present run is `run`. `served_ms` is a time at which its
/// Raft log shows that the cluster served.
pub(crate) fn absences(coverage: &Coverage, run: Run, served_ms: u64, now_ms: u64) -> Vec<Absence> {
    let had_leader = |span: &&Span| span.run.node == run.node && span.role != Role::Leaderless;
    let mut led = Vec::from_iter(coverage.spans().iter().filter(had_leader));
    // If a clock was set back, the runs are not in the order of time.
    led.retain(|span| span.from_ms <= now_ms);
    led.sort_by_key(|span| span.to_ms);
    let ends_ms = led.iter().skip(1).map(|next| next.from_ms).chain([now_ms]);
    let recent = led.iter().zip(ends_ms).filter(|(_, end_ms)| now_ms <= end_ms + TOLD_FOR_MS);

    let mut absences = Vec::new();
    for (span, end_ms) in recent {
        let (mut cause, mut from_ms) = match (span.end, coverage.successor(span)) {
            (Some(End::ClockSet), _) => continue,
            (Some(End::Shutdown), _) => (Some(AbsenceCause::Stop), span.to_ms),
            (Some(End::Freeze), _) => (Some(AbsenceCause::Freeze), span.to_ms),
            (_, Some(next)) => (None, next.from_ms),
            (_, None) if span.run == run => continue,
            (_, None) => (Some(AbsenceCause::Crash), coverage.latest_end(span)),
        };
        let led_until_ms = if served_ms <= end_ms { span.to_ms.max(served_ms) } else { span.to_ms };
        // The node has run for longer than its record.
        if from_ms + SAVING_MS < led_until_ms {
            (cause, from_ms) = (None, led_until_ms);
        }
        if from_ms < end_ms {
            absences.push(Absence {
                node: run.node,
                cause,
                time_ms: from_ms..end_ms,
                led_until_ms,
            });
        }
    }
    absences
}

impl Absence {
    /// Whether this absence had begun when `other` did.
    fn precedes(&self, other: &Self) -> bool {
        // The moment of a crash is unknown. But if the other node lost its leader within that time,
        // and had none until the crash was certain, it has noticed the crash.
        let was_noticed = self.cause == Some(AbsenceCause::Crash)
            && other.cause.is_none()
            && self.led_until_ms <= other.time_ms.start + OUTAGE_MS_MIN
            && self.time_ms.start <= other.time_ms.end;
        self.time_ms.start <= other.time_ms.start || was_noticed
    }
}

/// The outages that these absences of some of the `voters` prove. They may overlap. `is_complete`
/// says whether all voters have answered.
pub(crate) fn outages(absences: &[Absence], voters: usize, is_complete: bool) -> Vec<ClusterEvent> {
    let majority = voters / 2 + 1;
    // Each absence may be the one that completes a majority. That outage then lasts for as long as
    // a majority of the absences that had begun by then.
    let begun_by = |last: &Absence| {
        let mut ends_by_node: BTreeMap<u64, u64> = BTreeMap::new();
        for absence in absences.iter().filter(|absence| absence.precedes(last)) {
            let end_ms = ends_by_node.entry(absence.node).or_default();
            *end_ms = absence.time_ms.end.max(*end_ms);
        }
        let mut latest_first = Vec::from_iter(ends_by_node.into_values());
        latest_first.sort_unstable_by_key(|end_ms| Reverse(*end_ms));
        let end_ms = last.time_ms.end.min(*latest_first.get(majority - 1)?);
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
