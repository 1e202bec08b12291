//! The events of the cluster itself: starts, stops, elections, crashes and outages.
//!
//! The node that knows of such an event records it in a segment, often well after it began. So the
//! file's table of contents has them all, and a reader finds each in every period that it touches.
//!
//! These types are stored, so a change needs a new `row::FORMAT` and a migration.

use super::entry::Entry;
use leasehold_wire::api::{AbsentNode, JournalEntry, JournalKind, Time};
use serde::{Deserialize, Serialize};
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
        is_back: bool,
    },
    /// A node without other members served, but did not save its journal.
    Unsaved(u64),
    /// The leader was frozen, or committed nothing.
    Standstill(u64),
    /// No majority had a leader. With `at_least`, that may have begun earlier.
    Outage {
        at_least: bool,
        nodes: Vec<AbsentNode>,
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
    /// Takes in a record that begins no earlier, if that is of the same event.
    fn absorb(&mut self, next: &Self) -> bool {
        let (end_ms, next_ms) = (self.time_ms.end, next.time_ms.start);
        match (&mut self.what, &next.what) {
            (own, other) if own.subject() != other.subject() => return false,
            // The node's own record of a crash is better than that of its silence.
            (What::Crash { .. }, What::Crash { is_back, .. }) => {
                let is_same = next_ms == self.time_ms.start;
                if is_same && *is_back {
                    self.clone_from(next);
                }
                return is_same;
            }
            // A leader that stands still may then step down. For clients, that is one outage.
            (own @ What::Standstill(_), What::Outage { .. })
                if next_ms <= end_ms + OUTAGE_MS_MIN =>
            {
                own.clone_from(&next.what);
            }
            _ if end_ms < next_ms => return false,
            (What::Outage { nodes, .. }, What::Outage { nodes: more, .. }) => {
                nodes.extend(more);
                nodes.sort_unstable();
                nodes.dedup();
            }
            _ => {}
        }
        self.time_ms.end = end_ms.max(next.time_ms.end);
        true
    }

    pub(crate) fn touches(&self, period_ms: &Range<u64>) -> bool {
        let Range { start, end } = self.time_ms;
        period_ms.contains(&start) || (start < period_ms.start && period_ms.start < end)
    }

    /// The event as the API lists it, if it does.
    pub(crate) fn shape(&self) -> Option<JournalEntry> {
        let (kind, node) = self.what.subject();
        let mut shape = JournalEntry::new(kind?, Time(self.time_ms.start));
        shape.until = Time(self.time_ms.end);
        shape.node = node;
        match &self.what {
            What::Crash { is_back: false, .. } => shape.reason = Some("silent".to_owned()),
            What::Standstill(leader) => {
                shape.reason = Some("standstill".to_owned());
                shape.node = Some(*leader);
            }
            What::Outage { at_least, nodes } => {
                shape.at_least = *at_least;
                shape.detail = AbsentNode::describe(nodes);
                shape.nodes.clone_from(nodes);
            }
            _ => {}
        }
        Some(shape)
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
        self.events.dedup_by(|next, first| first.absorb(next));
        while self.events.len() > EVENTS_MAX {
            self.forget(self.events.iter().map(|it| it.time_ms.end).min().unwrap_or_default() + 1);
        }
    }

    /// Whether this end of a run is still to be recorded. A run that went on unsaved has not crashed.
    pub(crate) fn lacks(&self, end: &ClusterEvent) -> bool {
        let is_unsaved = |it: &ClusterEvent| matches!(it.what, What::Unsaved(_));
        let is_told = |it: &ClusterEvent| {
            it == end || (is_unsaved(it) && it.time_ms.start == end.time_ms.start)
        };
        end.time_ms.end >= self.floor_ms && !self.events.iter().any(is_told)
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
    pub(crate) fn date(&self, entries: &mut [Entry]) {
        let outages = self.outages();
        for entry in entries.iter_mut().filter(|entry| !entry.is(JournalKind::Concern)) {
            let earlier = &outages[..outages.partition_point(|time| time.start <= entry.at_ms)];
            entry.outage_ms = earlier.last().map_or(0, |time| time.start);
        }
    }
}
