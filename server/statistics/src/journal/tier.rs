//! The three resolutions, or *tiers*, in which the journal stores time, and the keys of their rows.
//!
//! The finest tier holds the *segments*: what one node has recorded in at most a minute. The other
//! two hold sums of all nodes' segments, so that a query for a week reads few rows. A row's key is
//! its tier and its start time. For a segment, the node and the start time of its process follow.

use super::coverage::Run;
use super::fold::Room;
use leasehold_node::JournalKey;
use std::ops::Range;

pub(crate) const MINUTE_MS: u64 = 60_000;

/// A resolution of the journal. Its number is stored as the first part of each row's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// The segments as their nodes have sealed them. A node's segments of one minute are later
    /// joined into one.
    Minute = 1,
    /// The sum of all segments of a quarter of an hour.
    Quarter = 2,
    /// The sum of all segments of two hours.
    TwoHours = 3,
}

impl Tier {
    /// The finest first.
    pub(crate) const ALL: [Self; 3] = [Self::Minute, Self::Quarter, Self::TwoHours];
    pub(crate) const SUMS: [Self; 2] = [Self::Quarter, Self::TwoHours];

    pub(crate) const fn step_ms(self) -> u64 {
        match self {
            Self::Minute => MINUTE_MS,
            Self::Quarter => 15 * MINUTE_MS,
            Self::TwoHours => 120 * MINUTE_MS,
        }
    }

    /// How many events a row of this tier keeps with their names.
    pub(crate) fn room(self) -> Room {
        match self {
            Self::Minute | Self::Quarter => Room::DETAILED,
            Self::TwoHours => Room::BRIEF,
        }
    }

    pub(crate) fn index(self) -> usize {
        self as usize - 1
    }

    /// The start of the step in which a time lies.
    pub(crate) fn floor(self, at_ms: u64) -> u64 {
        at_ms - at_ms % self.step_ms()
    }

    /// The key of the sum in which a time lies.
    pub(crate) fn key_of_sum(self, at_ms: u64) -> JournalKey {
        (self as u8, self.floor(at_ms), 0, 0)
    }

    pub(crate) fn key_of_segment(run: Run, from_ms: u64) -> JournalKey {
        (Self::Minute as u8, from_ms, run.node, run.started_ms)
    }

    /// The keys of the rows that begin in this time.
    pub(crate) fn keys(self, times_ms: Range<u64>) -> Range<JournalKey> {
        (self as u8, times_ms.start, 0, 0)..(self as u8, times_ms.end.max(times_ms.start), 0, 0)
    }
}
