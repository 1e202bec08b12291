//! Reads the history that a peer or a backup needs, in parcels.
//!
//! The peer sends its [`Reach`], which says how far its history goes, and gets everything from
//! there to the snapshot: grants in the order of their end, then audit records, then changes. Each
//! parcel is read in a fresh view of the file, so a slow peer does not keep redb from reusing
//! pages. Records can therefore be trimmed during a transfer, and the next parcel reports that.
//!
//! Changes and audit records beyond the snapshot are excluded by revision. A grant that ended after
//! the snapshot, but in the same millisecond, may be sent. The receiver drops it, because the
//! snapshot's lock table shows it as live.

use super::History;
use super::merge::{Merged, Order};
use super::read::unreadable;
use super::tables::{Key, View};
use crate::codec;
pub(crate) use crate::codec::{Parcel, Reach};
use crate::storage::fatal::{AnyError, StorageFault};
use leasehold_core::row::Head;
use redb::ReadableTable;

/// The size limit of a parcel. A single row may exceed it.
const PARCEL_BYTES: usize = 192 << 10;
/// How many changes are encoded in one row of a parcel. Even this many of the largest changes fit
/// into a parcel.
const PIECE: usize = 32;

/// How far a transfer has come: the kind of row that is being sent, and the key of the last one
/// sent.
#[derive(Debug, Clone, Copy)]
enum At {
    Records(Key),
    Audits(u64),
    Changes(u64),
    Done,
}

/// One transfer of history from this node to a peer or a backup. Its methods block.
#[derive(Debug)]
pub(crate) struct Outgoing {
    history: History,
    from: Reach,
    upto: Head,
    at: At,
    parcel_bytes: usize,
}

impl History {
    /// Starts a transfer of the history after `from`, up to a snapshot. `upto` has that snapshot's
    /// time, last token and revision.
    pub(crate) fn outgoing(&self, from: Reach, upto: Head) -> Outgoing {
        let (history, at) = (self.clone(), At::Records(from.ended));
        Outgoing { history, from, upto, at, parcel_bytes: PARCEL_BYTES }
    }

    /// Starts a transfer of the whole retained history, up to the snapshot that `upto` describes.
    pub(crate) fn everything(&self, upto: Head) -> Outgoing {
        self.outgoing(Reach::default(), upto)
    }
}

impl Outgoing {
    #[cfg(test)]
    pub(crate) fn in_parcels_of(self, parcel_bytes: usize) -> Self {
        Self { parcel_bytes, ..self }
    }

    /// Whether the last parcel has been read.
    pub(crate) fn is_done(&self) -> bool {
        matches!(self.at, At::Done)
    }

    /// Reads the next parcel. Every transfer has at least one parcel, even if there is nothing to
    /// send.
    pub(crate) fn next(&mut self) -> Result<Parcel, StorageFault> {
        self.read_parcel().map_err(unreadable)
    }

    /// Fills one parcel with ended grants, then audit records, then changes, continuing where the
    /// previous parcel stopped. A kind of row begins only when the one before it is exhausted.
    fn read_parcel(&mut self) -> Result<Parcel, AnyError> {
        let view = &self.history.view();
        let mut parcel = Parcel { before_ms: view.before_ms, ..Parcel::default() };
        let room = &mut Room { left: self.parcel_bytes, begun: false };
        if let At::Records(after) = self.at {
            // Tell the receiver if records that it still needs may have been deleted here.
            if view.dropped_ms >= after.0 {
                parcel.dropped_ms = view.dropped_ms;
            }
            let full_at = add_records(view, after, &self.upto, &mut parcel, room)?;
            self.at = full_at.map_or(At::Audits(self.from.revision), At::Records);
        }
        if let At::Audits(after) = self.at {
            let full_at = add_audits(view, after, self.upto.revision, &mut parcel, room)?;
            self.at = full_at.map_or(At::Changes(self.from.revision), At::Audits);
        }
        if let At::Changes(after) = self.at {
            let full_at = add_changes(view, after, self.upto.revision, &mut parcel, room)?;
            self.at = full_at.map_or(At::Done, At::Changes);
        }
        Ok(Parcel { last: self.is_done(), ..parcel })
    }
}

/// The space that is left in a parcel. The first row is always accepted, however large, so that a
/// transfer makes progress.
struct Room {
    left: usize,
    begun: bool,
}

impl Room {
    fn take(&mut self, bytes: usize) -> bool {
        if self.begun && bytes > self.left {
            return false;
        }
        self.begun = true;
        self.left = self.left.saturating_sub(bytes);
        true
    }
}

/// Adds to the parcel the grants whose end time and token come after the key `after`. Returns the
/// key to resume after if the parcel is full, or `None` if all have been added.
fn add_records(
    view: &View,
    mut after: Key,
    upto: &Head,
    parcel: &mut Parcel,
    room: &mut Room,
) -> Result<Option<Key>, AnyError> {
    let (start, end) = ((after.0, after.1.saturating_add(1)), (upto.at_ms, u64::MAX));
    let partitions = view.partitions.iter().filter(|_| start <= end);
    let ranges = partitions.map(|p| Ok((p, p.by_time.range(start..=end)?)));
    let mut rows = Merged::new(Order::Ascending, ranges)?;
    while let Some((partition, key, ())) = rows.next()? {
        // Skip tokens issued after the snapshot.
        if key.1 <= upto.last_token
            && let Some(row) = partition.records.get(key.1)?
        {
            if !room.take(row.value().len()) {
                return Ok(Some(after));
            }
            parcel.records.push(row.value().to_vec());
        }
        after = key;
    }
    Ok(None)
}

fn add_audits(
    view: &View,
    mut after: u64,
    upto: u64,
    parcel: &mut Parcel,
    room: &mut Room,
) -> Result<Option<u64>, AnyError> {
    let Some(rows) = view.audit.as_ref().filter(|_| after < upto) else { return Ok(None) };
    for row in rows.range(after + 1..=upto)? {
        let (key, value) = row?;
        if !room.take(value.value().len()) {
            return Ok(Some(after));
        }
        after = key.value();
        parcel.audits.push((after, value.value().to_vec()));
    }
    Ok(None)
}

fn add_changes(
    view: &View,
    mut after: u64,
    upto: u64,
    parcel: &mut Parcel,
    room: &mut Room,
) -> Result<Option<u64>, AnyError> {
    let Some(blocks) = view.changes.as_ref().filter(|_| after < upto) else { return Ok(None) };
    let first = blocks.range(..=after + 1)?.next_back().transpose()?;
    let start = first.map_or(0, |(key, _)| key.value());
    for block in blocks.range(start..=upto)? {
        let (key, value) = block?;
        let mut block = codec::decode_changes(key.value(), value.value())?;
        block.retain(|change| change.revision > after && change.revision <= upto);
        for piece in block.chunks(PIECE) {
            let mut row = Vec::new();
            codec::encode_changes(piece, &mut row);
            if !room.take(row.len()) {
                return Ok(Some(after));
            }
            parcel.changes.push((piece[0].revision, row));
            after = piece.last().map_or(after, |change| change.revision);
        }
    }
    Ok(None)
}
