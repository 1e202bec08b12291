//! The events of the cluster itself: starts, stops, elections, crashes and outages.
//!
//! The node that knows of such an event records it in a segment, often well after it began. That
//! segment may lie outside the period that a reader asks for, so the file's `Contents` have a copy
//! of all these events.
//!
//! These types are stored, so a change needs a new `row::FORMAT` and a migration.

use super::entry::Entry;
use leasehold_wire::api::{AbsenceCause, AbsentNode, JournalEntry, JournalKind, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The shortest outage that is recorded. A node samples its role once a second, so a shorter time
/// without a leader may be an ordinary change of leader.
pub(super) const OUTAGE_MS_MIN: u64 = 1_500;
/// The most events that are kept. A node that crashes in a loop adds four each time.
const EVENTS_MAX: usize = 8_192;

/// The numbers are the ids of nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum What {
    Start(u64),
    Stop(u64),
    Election(u64),
    /// The node stopped working at some moment within the event's time. Unless it has started
    /// again, all that is known is that it went silent.
    Crash {
        node: u64,
        has_restarted: bool,
    },
    /// A node without other members served, but did not save its journal.
    Unsaved(u64),
    /// The leader was frozen, or committed nothing.
    Standstill(u64),
    /// No majority had a leader. With `at_least`, that may have begun earlier.
    Outage {
        at_least: bool,
        nodes: BTreeSet<AbsentNode>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterEvent {
    pub(crate) what: What,
    pub(crate) time_ms: Range<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// Sorted by their subject, then by their time.
    events: Vec<ClusterEvent>,
    /// The events that ended before this time are forgotten.
    floor_ms: u64,
}

impl What {
    pub(crate) fn at(self, at_ms: u64) -> ClusterEvent {
        self.during(at_ms..at_ms)
    }

    pub(crate) fn during(self, time_ms: Range<u64>) -> ClusterEvent {
        ClusterEvent { what: self, time_ms }
    }

    /// The kind under which the API lists the event, if it does, and the node that it is about.
    /// Two records with the same subject and time are of one event.
    fn subject(&self) -> (Option<JournalKind>, Option<u64>) {
        match *self {
            Self::Start(node) => (Some(JournalKind::Start), Some(node)),
            Self::Stop(node) => (Some(JournalKind::Stop), Some(node)),
            Self::Election(node) => (Some(JournalKind::Leader), Some(node)),
            Self::Crash { node, .. } => (Some(JournalKind::Crash), Some(node)),
            Self::Unsaved(node) => (None, Some(node)),
            Self::Standstill(_) | Self::Outage { .. } => (Some(JournalKind::Outage), None),
        }
    }
}

impl ClusterEvent {
    /// Whether `next`, which begins no earlier, is another record of this event.
    fn is_continued_by(&self, next: &Self) -> bool {
        let is_in_time = match (&self.what, &next.what) {
            (What::Crash { .. }, _) => next.time_ms.start == self.time_ms.start,
            // A leader that stands still may then step down. For clients, that is one outage.
            (What::Standstill(_), What::Outage { .. }) => {
                next.time_ms.start <= self.time_ms.end + OUTAGE_MS_MIN
            }
            _ => next.time_ms.start <= self.time_ms.end,
        };
        is_in_time && self.what.subject() == next.what.subject()
    }

    /// Merges another record of this event into it.
    fn absorb(&mut self, next: &Self) {
        let end_ms = self.time_ms.end.max(next.time_ms.end);
        match (&mut self.what, &next.what) {
            // The node's own record of a crash is better than that of its silence.
            (_, What::Crash { has_restarted: true, .. }) => return self.clone_from(next),
            (_, What::Crash { has_restarted: false, .. }) => return,
            (What::Outage { nodes, .. }, What::Outage { nodes: more, .. }) => nodes.extend(more),
            (standstill, outage @ What::Outage { .. }) => standstill.clone_from(outage),
            _ => {}
        }
        self.time_ms.end = end_ms;
    }

    pub(crate) fn touches(&self, period_ms: &Range<u64>) -> bool {
        let Range { start, end } = self.time_ms;
        period_ms.contains(&start) || (start < period_ms.start && period_ms.start < end)
    }

    /// The event as the API lists it, if it does.
    pub(crate) fn to_api(&self) -> Option<JournalEntry> {
        let (kind, node) = self.what.subject();
        let mut listed = JournalEntry::new(kind?, Time(self.time_ms.start));
        listed.until = Time(self.time_ms.end);
        listed.node = node;
        match &self.what {
            What::Crash { has_restarted: false, .. } => listed.reason = Some("silent".to_owned()),
            What::Standstill(leader) => {
                listed.reason = Some("standstill".to_owned());
                listed.node = Some(*leader);
            }
            What::Outage { at_least, nodes } => {
                listed.at_least = *at_least;
                // A node that was silent may have reported its cause to a later leader.
                let is_explained = |it: &AbsentNode| {
                    it.cause == AbsenceCause::Silence
                        && nodes.iter().any(|other| other.node == it.node && other != it)
                };
                listed.nodes.extend(nodes.iter().filter(|it| !is_explained(it)));
                listed.detail = AbsentNode::describe(&listed.nodes);
            }
            _ => {}
        }
        Some(listed)
    }
}

impl Timeline {
    pub(crate) fn events(&self) -> &[ClusterEvent] {
        &self.events
    }

    pub(crate) fn add(&mut self, events: &[ClusterEvent]) {
        if events.is_empty() {
            return;
        }
        self.events.extend_from_slice(events);
        self.events.sort_by_key(|event| (event.what.subject(), event.time_ms.start));
        self.events.dedup_by(|next, first| {
            let is_same_event = first.is_continued_by(next);
            if is_same_event {
                first.absorb(next);
            }
            is_same_event
        });
        while self.events.len() > EVENTS_MAX {
            self.forget(self.events.iter().map(|it| it.time_ms.end).min().unwrap_or_default() + 1);
        }
    }

    /// Whether this crash, or this unsaved time, is still to be recorded. If the record of a run
    /// is known to break off because it was not saved, the run has not crashed there.
    pub(crate) fn needs_record(&self, event: &ClusterEvent) -> bool {
        let covers_it = |known: &ClusterEvent| match known.what {
            What::Unsaved(_) => known.time_ms.start == event.time_ms.start,
            _ => known == event,
        };
        let is_forgotten = event.time_ms.end < self.floor_ms;
        !is_forgotten && !self.events.iter().any(covers_it)
    }

    pub(crate) fn forget(&mut self, before_ms: u64) {
        self.floor_ms = self.floor_ms.max(before_ms);
        self.events.retain(|event| event.time_ms.end >= self.floor_ms);
    }

    /// The times of the outages, oldest first.
    pub(crate) fn outages(&self) -> Vec<Range<u64>> {
        let is_outage = |it: &&ClusterEvent| it.what.subject().0 == Some(JournalKind::Outage);
        self.events.iter().filter(is_outage).map(|event| event.time_ms.clone()).collect()
    }

    /// Tells each entry which outage it follows, so that no fold joins events across an outage. A
    /// concern is a state, which may well last through one.
    pub(crate) fn mark_last_outage(&self, entries: &mut [Entry]) {
        let outages = self.outages();
        for entry in entries.iter_mut().filter(|entry| !entry.is(JournalKind::Concern)) {
            let earlier = &outages[..outages.partition_point(|time| time.start <= entry.at_ms)];
            entry.last_outage_at_ms = earlier.last().map_or(0, |time| time.start);
        }
    }
}
