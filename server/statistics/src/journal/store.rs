//! The sealed segments of all nodes: those in the file, and those that wait to be written.
//!
//! A reader sees both. So it never waits for the disk, and a node whose file fails still knows the
//! recent past.

use super::coverage::Coverage;
use super::pace::Pace;
use super::row::{Row, Segment, Sum, decode_or_default, decode_start, encode};
use super::tier::Tier;
use crate::places::Configured;
use leasehold_node::{
    JournalFault, JournalFile, JournalKey, JournalRows, JournalVisitor, REPORT_BYTES_MAX,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::{ControlFlow, Range};

/// Two hours of three nodes in use.
pub(super) const UNSAVED_MAX: usize = 4_320;
/// A flood makes segments large, and must not fill the memory of a small node.
const UNSAVED_BYTES_MAX: usize = 8 << 20;
/// The segments of one answer to a member.
const ANSWER_SEGMENTS_MAX: usize = 512;
/// The rest of a report is for one more segment, and for the one that is not sealed yet.
const ANSWER_BYTES_MAX: usize = REPORT_BYTES_MAX / 4;

/// The key of the row that holds the [`Contents`].
pub(super) const CONTENTS: JournalKey = (0, 0, 0, 0);

/// What the file has. The order of the fields is the format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Contents {
    pub(crate) coverage: Coverage,
    /// For each tier, the time before which its rows are deleted.
    pub(crate) floors_ms: [u64; Tier::ALL.len()],
}

pub(crate) struct Store {
    pub(crate) file: JournalFile,
    state: Mutex<State>,
    /// These keep their figures in a row that has too many domains.
    configured: Mutex<Configured>,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    unsaved: Vec<Segment>,
    /// Of the file and of `unsaved`.
    coverage: Coverage,
    /// The segments before this time are deleted.
    floor_ms: u64,
    /// A reader has found damage, which the writer has to mend.
    is_damaged: bool,
    /// The date of the last command before this start, until the file is open.
    led_ms: Option<u64>,
}

/// All segments at one moment.
pub(crate) struct View<'a> {
    rows: Option<&'a JournalRows>,
    /// Those that `rows` lacks.
    segments: Vec<Segment>,
    pub(crate) contents: Contents,
}

impl Contents {
    pub(super) fn read(rows: &JournalRows) -> Result<Self, JournalFault> {
        let mut contents = Self::default();
        rows.visit(CONTENTS..Tier::Minute.keys(0..0).start, &mut |_, bytes| {
            let pace_bytes;
            (contents, pace_bytes) = decode_start(bytes)?;
            let paces: Vec<Pace> = decode_or_default(pace_bytes)?;
            contents.coverage.paces_mut().zip(paces).for_each(|(own, pace)| *own = pace);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(contents)
    }

    /// The paces of the spans follow the rest.
    pub(super) fn encode(&self) -> Vec<u8> {
        let paces = Vec::from_iter(self.coverage.spans().iter().map(|span| span.pace));
        [encode(self), encode(&paces)].concat()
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

    pub(crate) fn coverage(&self) -> Coverage {
        self.state.lock().coverage.clone()
    }

    /// Returns whether the segment is new.
    pub(crate) fn add(&self, segment: Segment) -> bool {
        let State { unsaved, coverage, .. } = &mut *self.state.lock();
        if !coverage.is_new(&segment.span) {
            return false;
        }
        coverage.add(segment.span);
        unsaved
            .insert(unsaved.partition_point(|it| it.span.from_ms <= segment.span.from_ms), segment);
        let mut bytes: usize = unsaved.iter().map(|segment| segment.bytes.len()).sum();
        while unsaved.len() > UNSAVED_MAX || bytes > UNSAVED_BYTES_MAX {
            // It stays in the coverage, so members offer it again only after the next write.
            bytes -= unsaved.remove(0).bytes.len();
        }
        true
    }

    pub(super) fn unsaved(&self) -> Vec<Segment> {
        self.state.lock().unsaved.clone()
    }

    /// Notes what the file has now.
    pub(super) fn saved(&self, contents: &Contents) {
        let State { unsaved, coverage, floor_ms, .. } = &mut *self.state.lock();
        *coverage = contents.coverage.clone();
        *floor_ms = contents.floors_ms[Tier::Minute.index()];
        unsaved.retain(|segment| coverage.is_new(&segment.span));
        unsaved.iter().for_each(|segment| coverage.add(segment.span));
    }

    pub(crate) fn set_led_ms(&self, led_ms: u64) {
        self.state.lock().led_ms = Some(led_ms);
    }

    /// Makes a gap of the time that the log has and the file lacks, so that it is no outage.
    pub(super) fn mark_unsaved_time(&self) {
        let Some(led_ms) = self.state.lock().led_ms.take() else { return };
        for span in self.coverage().around_unsaved(led_ms).into_iter().flatten() {
            self.add(Sum::default().segment(span, &self.configured()));
        }
    }

    pub(super) fn take_damage(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_damaged)
    }

    /// Shows `look` all segments, and also the `drafts` that have not been sealed since. If the file
    /// fails, `look` runs again without it.
    pub(crate) fn read<T>(
        &self,
        drafts: &[Segment],
        look: impl Fn(&View<'_>) -> Result<T, JournalFault>,
    ) -> Result<T, JournalFault> {
        // A segment leaves this list only after it is in the file, so the list is copied first.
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

    /// The oldest of the segments that a member lacks.
    pub(crate) fn missing_in(&self, theirs: &Coverage) -> Vec<Vec<u8>> {
        let mut theirs = theirs.clone();
        theirs.settle(self.state.lock().floor_ms);
        if self.state.lock().coverage.missing_in(&theirs).is_empty() {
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
        let mut segments = Vec::new();
        for segment in more {
            if contents.coverage.is_new(&segment.span) {
                contents.coverage.add(segment.span);
                segments.push(segment.clone());
            }
        }
        Self { rows, segments, contents }
    }

    /// Shows each row of a tier that begins in this time, with its start. They come in no order, and
    /// one step may have several.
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
        for Segment { span, bytes } in &self.segments {
            let key = Tier::key_of_segment(span.run, span.from_ms);
            if times_ms.contains(&span.from_ms) && visit(key, bytes)?.is_break() {
                return Ok(());
            }
        }
        self.rows.map_or(Ok(()), |rows| rows.visit(tier.keys(times_ms), visit))
    }
}
