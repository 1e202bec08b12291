//! Holds this node's copy of the journal: the rows in the file, and the segments in memory that
//! wait to be written.
//!
//! A *segment* is what one node has recorded in at most a minute, and a *draft* is a copy of a
//! segment that is still being recorded. The [`Coverage`] says which segments are present, so that
//! none is added twice.
//!
//! A reader gets a [`View`] of the file and the memory together. So it never waits for a write to
//! the disk, and a node whose file fails still knows the recent past.

use super::coverage::Coverage;
use super::row::{Row, Segment, decode};
use super::tier::Tier;
use super::timeline::Timeline;
use crate::places::Configured;
use leasehold_node::{
    JournalFault, JournalFile, JournalKey, JournalRows, JournalVisitor, REPORT_BYTES_MAX,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::{ControlFlow, Range};

/// The most unsaved segments in memory. Three nodes make this many in two hours.
pub(super) const UNSAVED_MAX: usize = 4_320;
/// The most bytes of unsaved segments. A flood of events makes segments large, and they must not
/// fill the memory of a small node.
const UNSAVED_BYTES_MAX: usize = 8 << 20;
/// The most segments in one response to a member.
const ANSWER_SEGMENTS_MAX: usize = 512;
/// No further segment is added to a response that has this many bytes. The rest of the message is
/// room for the segment that crosses this limit, and for the draft.
const ANSWER_BYTES_MAX: usize = REPORT_BYTES_MAX / 4;

/// The key of the row that holds the [`Contents`].
pub(super) const CONTENTS: JournalKey = (0, 0, 0, 0);

/// The file's table of contents.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Contents {
    pub(crate) coverage: Coverage,
    pub(crate) timeline: Timeline,
    /// For each tier (the rows of a minute, a quarter of an hour and two hours), the time before
    /// which its rows have been deleted.
    pub(crate) floors_ms: [u64; Tier::ALL.len()],
}

pub(crate) struct Store {
    pub(crate) file: JournalFile,
    state: Mutex<State>,
    /// The domains with settings of their own. They are preferred when a row has too many domains
    /// to keep separate figures for all.
    configured: Mutex<Configured>,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    unsaved: Vec<Segment>,
    /// The contents of the file and of `unsaved`.
    contents: Contents,
    /// Whether a reader has found the file damaged. The writer then replaces the file.
    is_damaged: bool,
}

/// A consistent view of the file and the segments in memory.
pub(crate) struct View<'a> {
    /// `None` if the file is not open, or could not be read.
    rows: Option<&'a JournalRows>,
    /// The unsaved segments and drafts that are not in `rows`.
    segments: Vec<Segment>,
    pub(crate) contents: Contents,
}

impl Contents {
    pub(super) fn read(rows: &JournalRows) -> Result<Self, JournalFault> {
        rows.get(CONTENTS)?.map_or(Ok(Self::default()), |bytes| decode(&bytes))
    }

    /// Adds a segment, unless some of its time is on record already. Returns whether it was added.
    pub(super) fn add(&mut self, segment: &Segment) -> bool {
        let is_new = self.coverage.is_new(&segment.span);
        if is_new {
            self.coverage.add(segment.span);
            self.timeline.add(&segment.events);
        }
        is_new
    }
}

impl Store {
    pub(crate) fn new(file: JournalFile) -> Self {
        Self { file, state: Mutex::default(), configured: Mutex::default() }
    }

    pub(crate) fn configured(&self) -> Configured {
        self.configured.lock().clone()
    }

    pub(crate) fn set_configured(&self, configured: Configured) {
        *self.configured.lock() = configured;
    }

    pub(crate) fn contents(&self) -> Contents {
        self.state.lock().contents.clone()
    }

    /// Queues a segment for saving, unless some of its time is on record already. Returns whether
    /// it was queued. If too much is unsaved, the oldest segments are dropped.
    pub(crate) fn add(&self, segment: Segment) -> bool {
        let State { unsaved, contents, .. } = &mut *self.state.lock();
        if !contents.add(&segment) {
            return false;
        }
        unsaved
            .insert(unsaved.partition_point(|it| it.span.from_ms <= segment.span.from_ms), segment);
        let mut bytes: usize = unsaved.iter().map(|segment| segment.bytes.len()).sum();
        while unsaved.len() > UNSAVED_MAX || bytes > UNSAVED_BYTES_MAX {
            // The dropped segment stays in the coverage until the next successful write, so it is
            // not fetched from the members again while it cannot be saved.
            bytes -= unsaved.remove(0).bytes.len();
        }
        true
    }

    pub(super) fn unsaved(&self) -> Vec<Segment> {
        self.state.lock().unsaved.clone()
    }

    /// Takes note of the file's new contents, and drops the segments from memory that it covers.
    pub(super) fn saved(&self, of_file: &Contents) {
        let State { unsaved, contents, .. } = &mut *self.state.lock();
        contents.clone_from(of_file);
        unsaved.retain(|segment| contents.add(segment));
    }

    pub(super) fn take_damage(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_damaged)
    }

    /// Calls `look` with a view of all segments, and of those `drafts` whose finished segment has
    /// not arrived since. If reading the file fails, `look` runs again with only what is in memory.
    pub(crate) fn read<T>(
        &self,
        drafts: &[Segment],
        look: impl Fn(&View<'_>) -> Result<T, JournalFault>,
    ) -> Result<T, JournalFault> {
        // Copy the unsaved segments before reading the file. A segment leaves that list only after
        // it is in the file, so in this order a concurrent save cannot hide it from us.
        let mut segments = self.unsaved();
        segments.extend_from_slice(drafts);
        let with_file =
            |rows: &JournalRows| look(&View::new(Some(rows), Contents::read(rows)?, &segments));
        match self.file.read(with_file) {
            Ok(Some(found)) => return Ok(found),
            Err(JournalFault::Damaged(_)) => self.state.lock().is_damaged = true,
            Ok(None) | Err(_) => {}
        }
        look(&View::new(None, Contents::default(), &segments))
    }

    /// The oldest of the segments that a member with the coverage `theirs` lacks, as many as fit
    /// into one response.
    pub(crate) fn missing_in(&self, theirs: &Coverage) -> Vec<Vec<u8>> {
        let mut theirs = theirs.clone();
        theirs.settle(self.state.lock().contents.floors_ms[Tier::Minute.index()]);
        if self.state.lock().contents.coverage.missing_in(&theirs).is_empty() {
            return Vec::new();
        }
        let found = self.read(&[], |view| {
            let mut rows = Vec::new();
            let mut bytes = 0;
            let mut read_ms = 0;
            for time in view.contents.coverage.missing_in(&theirs) {
                let unread_ms = time.start.max(read_ms)..time.end;
                read_ms = read_ms.max(time.end);
                view.visit_bytes(Tier::Minute, unread_ms, &mut |_, row| {
                    if rows.len() >= ANSWER_SEGMENTS_MAX || bytes >= ANSWER_BYTES_MAX {
                        return Ok(ControlFlow::Break(()));
                    }
                    if Row::read(row)?.span.is_some_and(|span| theirs.is_new(&span)) {
                        bytes += row.len();
                        rows.push(row.to_vec());
                    }
                    Ok(ControlFlow::Continue(()))
                })?;
            }
            Ok(rows)
        });
        found.unwrap_or_default()
    }
}

impl<'a> View<'a> {
    fn new(rows: Option<&'a JournalRows>, mut contents: Contents, more: &[Segment]) -> Self {
        let segments = more.iter().filter(|segment| contents.add(segment)).cloned().collect();
        Self { rows, segments, contents }
    }

    /// Calls `visit` with the start time and the content of each row of `tier` that begins in
    /// `times_ms`. The segments in memory are visited for every tier, because they are in no stored
    /// sum yet. So the rows come in no order, and one step of time may have several.
    pub(crate) fn visit(
        &self,
        tier: Tier,
        times_ms: Range<u64>,
        visit: &mut dyn FnMut(u64, &Row<'_>) -> Result<(), JournalFault>,
    ) -> Result<(), JournalFault> {
        self.visit_bytes(tier, times_ms, &mut |(_, from_ms, ..), bytes| {
            visit(from_ms, &Row::read(bytes)?).map(ControlFlow::Continue)
        })
    }

    fn visit_bytes(
        &self,
        tier: Tier,
        times_ms: Range<u64>,
        visit: &mut JournalVisitor<'_>,
    ) -> Result<(), JournalFault> {
        for Segment { span, bytes, .. } in &self.segments {
            let key = Tier::key_of_segment(span.run, span.from_ms);
            if times_ms.contains(&span.from_ms) && visit(key, bytes)?.is_break() {
                return Ok(());
            }
        }
        self.rows.map_or(Ok(()), |rows| rows.visit(tier.keys(times_ms), visit))
    }
}
