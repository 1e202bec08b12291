//! Writes the journal's file, and keeps it within its size limit (its *budget*).
//!
//! A *segment* is what one node has recorded in at most a minute. The file has three *tiers* of
//! rows: the segments themselves, their sums for each quarter of an hour, and their sums for each
//! two hours. A new segment is added to all three in one transaction. To make room, a *trim*
//! deletes the oldest rows of a tier, the finest tier first, so old times lose detail before they
//! are lost. A tier's *floor* is the time before which its rows are deleted.
//!
//! A node makes twelve segments a minute, which take many times the room and the reading time
//! of one. So they are joined into one segment once all members have had time to fetch them.

use super::coverage::Span;
use super::migration;
use super::row::{Row, Segment, Sum, encode};
use super::store::{CONTENTS, Contents, Store};
use super::tier::{MINUTE_MS, Tier};
use leasehold_node::{JournalFault, JournalKey, JournalVisitor};
use leasehold_wire::api::Journal;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// How many sums of two hours are kept: a week's worth, and two more because a week can begin and
/// end in the middle of a sum.
const SUMS_KEPT: usize = (Journal::KEPT_MS / Tier::TwoHours.step_ms()) as usize + 2;
/// An upper estimate of the bytes that a row costs in the file beyond its own length: the unused
/// rest of a page, and a page that is split.
const ROW_OVERHEAD_BYTES: i64 = 8 << 10;
/// A trim frees the budget divided by this number. Freeing that much at once means that the file's
/// free room is measured only now and then.
const TRIM_PARTS: u64 = 50;
/// This many of the newest steps of each tier are trimmed only when no tier has older rows left.
const SPARED_STEPS: u64 = 120;
/// The segments of a minute are joined this long after the minute's end.
const JOINED_AFTER_MS: u64 = 5 * MINUTE_MS;
/// The segments of a minute are not joined if some node's record begins, ends or changes its role
/// within this time of that minute.
///
/// A member that went away then may hold only some of the segments. It refuses a segment that
/// overlaps what it has, so it could never get the rest from the joined segment.
const APART_MS: u64 = 2 * MINUTE_MS;

pub(crate) struct Writer {
    store: Arc<Store>,
    /// `None` while the file is not open.
    contents: Option<Contents>,
    /// A lower bound of the bytes that still fit into the budget.
    room: i64,
    /// The length of the file when its room was measured.
    measured_at_bytes: u64,
}

impl Writer {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store, contents: None, room: 0, measured_at_bytes: 0 }
    }

    /// Opens the file if it is closed. A damaged file is replaced by an empty one, which is then
    /// filled again from the other members.
    pub(crate) fn open(&mut self) -> Result<(), JournalFault> {
        if self.store.take_damage() {
            self.contents = None;
            return self.replace(&JournalFault::Damaged("a reader has found damage".to_owned()));
        }
        if self.contents.is_some() {
            return Ok(());
        }
        let rolled_back = migration::adopt(&self.store.file);
        let file = &self.store.file;
        match file.open().and_then(|()| file.read(Contents::read)) {
            Ok(contents) => {
                let mut contents = contents.unwrap_or_default();
                if let Some(old) = rolled_back {
                    migration::drain(&old, |segments| self.save_into(&mut contents, segments))?;
                }
                self.opened(contents);
                Ok(())
            }
            Err(fault @ JournalFault::Damaged(_)) => self.replace(&fault),
            Err(fault) => Err(fault),
        }
    }

    fn replace(&mut self, fault: &JournalFault) -> Result<(), JournalFault> {
        tracing::warn!(%fault, "the journal starts again, with what the other members have");
        self.store.file.replace()?;
        self.opened(Contents::default());
        Ok(())
    }

    fn opened(&mut self, contents: Contents) {
        self.store.saved(&contents);
        self.contents = Some(contents);
        // Have the room measured again before the next write.
        self.room = 0;
    }

    /// Writes all unsaved segments. After a failure the segments stay in memory, and the next call
    /// opens the file again.
    pub(crate) fn save(&mut self) -> Result<(), JournalFault> {
        self.open()?;
        let mut contents = self.contents.take().unwrap_or_default();
        match self.save_into(&mut contents, &self.store.unsaved()) {
            Ok(()) => {
                self.store.saved(&contents);
                self.contents = Some(contents);
                Ok(())
            }
            Err(fault @ JournalFault::Damaged(_)) => self.replace(&fault).and(Err(fault)),
            Err(fault) => Err(fault),
        }
    }

    fn save_into(
        &mut self,
        contents: &mut Contents,
        mut rest: &[Segment],
    ) -> Result<(), JournalFault> {
        while !rest.is_empty() {
            self.make_room(contents)?;
            // Limit each transaction to the size of a trim, which is far below the part of the file
            // that is kept free.
            let allowed = self.trim_bytes().cast_signed();
            let mut cost = 0;
            let fitting = rest.iter().take_while(|segment| {
                cost += cost_of(&segment.bytes);
                cost < allowed
            });
            let (now, later) = rest.split_at(fitting.count().max(1));
            self.write(contents, now)?;
            rest = later;
        }
        Ok(())
    }

    /// Adds the new ones among `segments` to all three tiers, in one transaction.
    fn write(&mut self, contents: &mut Contents, segments: &[Segment]) -> Result<(), JournalFault> {
        let mut rows = Vec::new();
        let mut replaced = Vec::new();
        let mut sums: BTreeMap<(Tier, JournalKey), Sum> = BTreeMap::new();
        for segment @ Segment { span, bytes, .. } in segments {
            if !contents.add(segment) {
                continue;
            }
            rows.push((Tier::key_of_segment(span.run, span.from_ms), bytes.to_vec()));
            for tier in Tier::SUMS {
                sums.entry((tier, tier.key_of_sum(span.from_ms)))
                    .or_default()
                    .add(&Row::read(bytes)?)?;
            }
            if let Some((keys, joined)) = self.join_earlier(span, contents)? {
                rows.push((keys[0], joined.bytes.to_vec()));
                replaced.extend_from_slice(&keys[1..]);
            }
        }
        for ((tier, key), mut sum) in sums {
            let (_, from_ms, ..) = key;
            self.visit(tier.keys(from_ms..from_ms.saturating_add(1)), &mut |_, bytes| {
                sum.add(&Row::read(bytes)?).map(ControlFlow::Continue)
            })?;
            contents.timeline.mark_last_outage(&mut sum.entries);
            rows.push((key, sum.pack(None, tier.room(), &self.store.configured())));
        }
        if let Some(start_ms) = start_of_week(contents) {
            raise_floors(contents, Tier::TwoHours, start_ms);
        }
        self.room -= rows.iter().map(|(_, bytes)| cost_of(bytes)).sum::<i64>();
        self.commit(contents, rows, &replaced)
    }

    /// If `span` ends on a whole minute, joins the segments that the same process made in the
    /// minute that ended [`JOINED_AFTER_MS`] earlier. Returns their keys and the joined segment, or
    /// `None` if they are incomplete or must stay apart.
    fn join_earlier(
        &self,
        span: &Span,
        contents: &Contents,
    ) -> Result<Option<(Vec<JournalKey>, Segment)>, JournalFault> {
        let to_ms = span.to_ms.saturating_sub(JOINED_AFTER_MS);
        let from_ms = to_ms.saturating_sub(MINUTE_MS);
        let around_ms = from_ms.saturating_sub(APART_MS)..to_ms + APART_MS;
        if !to_ms.is_multiple_of(MINUTE_MS) || contents.coverage.changes_in(&around_ms) {
            return Ok(None);
        }
        let mut parts: Vec<Span> = Vec::new();
        let mut sum = Sum::default();
        self.visit(Tier::Minute.keys(from_ms..to_ms), &mut |_, bytes| {
            let row = Row::read(bytes)?;
            if let Some(part) = row.span.filter(|part| part.run == span.run) {
                parts.push(part);
                sum.add(&row)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let saved_ms: u64 = parts.iter().map(|part| part.to_ms - part.from_ms).sum();
        if parts.len() < 2 || saved_ms != MINUTE_MS {
            return Ok(None);
        }
        contents.timeline.mark_last_outage(&mut sum.entries);
        let whole = Span { from_ms, ..parts[parts.len() - 1] };
        let keys = parts.iter().map(|part| Tier::key_of_segment(part.run, part.from_ms));
        Ok(Some((keys.collect(), sum.segment(whole, &self.store.configured()))))
    }

    /// Writes `rows` and `contents`, and deletes the `replaced` rows and the rows below the floors,
    /// all in one transaction.
    fn commit(
        &self,
        contents: &Contents,
        mut rows: Vec<(JournalKey, Vec<u8>)>,
        replaced: &[JournalKey],
    ) -> Result<(), JournalFault> {
        rows.push((CONTENTS, encode(contents)));
        let outdated = Tier::ALL.map(|tier| tier.keys(0..contents.floors_ms[tier.index()]));
        let replaced =
            replaced.iter().map(|key| *key..(key.0, key.1, key.2, key.3.saturating_add(1)));
        self.store.file.write(&rows, &Vec::from_iter(replaced.chain(outdated)))
    }

    fn trim_bytes(&self) -> u64 {
        self.store.file.max_bytes() / TRIM_PARTS
    }

    /// Measures the free room if the estimate is used up or the file's length has changed. Then
    /// trims until half the size of a trim is free.
    fn make_room(&mut self, contents: &mut Contents) -> Result<(), JournalFault> {
        if self.room > 0 && self.store.file.bytes() == self.measured_at_bytes {
            return Ok(());
        }
        let wanted = (self.trim_bytes() / 2).cast_signed();
        self.room = self.store.file.room()?;
        while self.room < wanted && self.trim(contents)? {
            self.room = self.store.file.room()?;
        }
        self.measured_at_bytes = self.store.file.bytes();
        Ok(())
    }

    /// Deletes the oldest rows of the finest tier that has old rows. The coarser tiers keep their
    /// sums of that time. Returns false if there was nothing to delete.
    fn trim(&self, contents: &mut Contents) -> Result<bool, JournalFault> {
        let newest_ms = contents.coverage.spans().iter().map(|span| span.to_ms).max();
        for spared_steps in [SPARED_STEPS, 0] {
            for tier in Tier::ALL {
                let spared_ms = spared_steps * tier.step_ms();
                let until_ms = newest_ms.unwrap_or(u64::MAX).saturating_sub(spared_ms);
                if let Some(end_ms) = self.end_of_oldest(tier, until_ms)? {
                    raise_floors(contents, tier, end_ms);
                    self.commit(contents, Vec::new(), &[])?;
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The floor to which `tier` must be raised to free the bytes of one trim. Only rows that begin
    /// before `until_ms` are considered, and the result is `None` if there are none.
    fn end_of_oldest(&self, tier: Tier, until_ms: u64) -> Result<Option<u64>, JournalFault> {
        let mut end_ms = None;
        let mut freed = 0;
        self.visit(tier.keys(0..until_ms), &mut |(_, from_ms, ..), bytes| {
            end_ms = Some(tier.floor(from_ms).saturating_add(tier.step_ms()));
            freed += bytes.len() as u64;
            let is_enough = freed >= self.trim_bytes();
            Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(end_ms)
    }

    fn visit(
        &self,
        keys: Range<JournalKey>,
        visit: &mut JournalVisitor<'_>,
    ) -> Result<(), JournalFault> {
        self.store.file.read(|rows| rows.visit(keys, visit)).map(drop)
    }
}

fn cost_of(row: &[u8]) -> i64 {
    row.len() as i64 + ROW_OVERHEAD_BYTES
}

/// Raises the floor of `tier` and of the finer tiers. The next commit deletes the rows below it.
fn raise_floors(contents: &mut Contents, tier: Tier, floor_ms: u64) {
    for floor in &mut contents.floors_ms[..=tier.index()] {
        *floor = floor_ms.max(*floor);
    }
    if tier == Tier::TwoHours {
        contents.coverage.forget(floor_ms);
        contents.timeline.forget(floor_ms);
    }
}

/// The start of the newest week of records, if there are older records to delete.
///
/// It counts the steps of two hours that have a record, and reads no clock. Otherwise a clock that
/// jumps a week ahead would delete the whole journal.
fn start_of_week(contents: &Contents) -> Option<u64> {
    let step_ms = Tier::TwoHours.step_ms();
    let steps = contents.coverage.spans().iter().flat_map(|span| {
        (span.from_ms / step_ms..span.to_ms.div_ceil(step_ms)).rev().take(SUMS_KEPT + 1)
    });
    let steps: BTreeSet<u64> = steps.collect();
    steps.iter().nth_back(SUMS_KEPT).map(|too_old| (too_old + 1) * step_ms)
}
