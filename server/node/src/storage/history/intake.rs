//! Receives a peer's history ahead of its snapshot.
//!
//! A node that installs a snapshot never applies the log entries that the snapshot covers, so it
//! must get their history from the peer. The history arrives in *parcels*: first the records of
//! ended grants, then the audit records, then the changes that watchers read. The file stores ended
//! grants in *partitions*, which are groups of tables, and the received ones are *staged* in
//! partitions that readers do not see.
//!
//! Until the snapshot is installed, received rows must be durable but must not look complete:
//!
//! - Ended grants go into hidden partitions ([`super::tables::Staged`]). A broken transfer resumes
//!   after the last of them, also after a crash.
//! - Changes and audit records are committed facts keyed by revision, so they go straight into
//!   their tables. The log may deliver them too; no revision is stored twice.
//! - At installation, one transaction publishes the staged partitions and advances the applied
//!   index. Only then does the stored snapshot become valid.
//!
//! If the peer has deleted grants that this node lacks, the two histories do not join up. An old
//! record of this node could then pass for the newest of its lock. So the transfer starts over from
//! the beginning, and the peer's records replace all those of this node.
//!
//! A later transfer supersedes an earlier one. A snapshot without its history leaves a visible gap:
//! watchers get a gap event, and [`History::complete_since_ms`] rises.

use super::file::Bookkeeping;
use super::generation::Generation;
use super::insert::insert_records;
use super::outgoing::{Parcel, Reach};
use super::pending::Retention;
use super::revisions::Audited;
use super::tables::{self, Key, PartitionMut, Shelf, Staged, last_ended, remove};
use super::{History, trim, writer};
use crate::change::Change;
use crate::codec::{self, DecodeError};
use crate::storage::fatal::StorageFault;
use leasehold_core::{LockTable, Token};
use redb::{ReadableTable, WriteTransaction};
use std::sync::Arc;

/// How many received bytes are collected before they are written. A sync for each parcel would be
/// slow.
const BATCH_BYTES: usize = 2 << 20;
/// How often a transfer starts over because of a gap, before the gap is accepted. Over a slow link,
/// a busy peer may always delete records faster than it sends them, and the member must still catch
/// up.
const START_OVERS_MAX: u8 = 3;

/// Why a parcel is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntakeError {
    #[error("a history record in the snapshot cannot be read")]
    Row(#[from] DecodeError),
    #[error("the lock history records in the snapshot are not in order")]
    Order,
    #[error("this transfer of the lock history was superseded by another transfer")]
    Superseded,
    #[error("the sender has dropped history that the receiver lacks, so the transfer starts over")]
    Gap,
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

/// One transfer of history from a peer to this node. Its methods block.
pub(crate) struct Intake {
    history: History,
    epoch: u64,
    /// The log index of the snapshot that this history belongs to.
    upto: u64,
    /// How far this node's history reaches, with the parcels received so far.
    at: Reach,
    /// The peer's deletions of grants that ended up to this time cause no new gap: this node has
    /// those grants, or knows that they are missing. A parcel that reports later deletions may mean
    /// a gap.
    sound_until_ms: u64,
    batch: Batch,
    batch_bytes: usize,
    is_whole: bool,
}

/// Rows that are not written yet.
#[derive(Default)]
struct Batch {
    generation: Generation,
    audits: Vec<Audited>,
    changes: Vec<Change>,
    dropped_ms: u64,
    before_ms: u64,
    bytes: usize,
}

impl History {
    /// Starts receiving the history for the snapshot at index `upto`, and supersedes any earlier
    /// transfer. Also returns how far this node's history reaches, which is where the peer must
    /// continue. Blocks the calling thread.
    pub(crate) fn begin_intake(&self, upto: u64) -> Result<(Intake, Reach), StorageFault> {
        // Write this node's pending records first. The reach is read from the file, so the peer
        // would otherwise send them again.
        self.flush(u64::MAX)?;
        let (epoch, at, staged) = self.core.file.transact(|txn, books| {
            books.epoch += 1;
            books.whole = None;
            let layout = &mut books.layout;
            let mut from_ms = layout.before_ms.max(layout.dropped_ms);
            for partition in layout.first..=layout.current {
                let target = PartitionMut::open(txn, Shelf::Kept, partition)?;
                from_ms = from_ms.max(last_ended(&target)?.map_or(0, |(ms, _)| ms));
            }
            // After a gap, ask for all of the peer's records.
            if books.start_overs > 0 {
                from_ms = 0;
            }
            let ended = resume(txn, &mut layout.staged, from_ms)?;
            let revision = writer::newest_change(&txn.open_table(tables::CHANGES)?)?;
            Ok((books.epoch, Reach { ended, revision }, layout.staged))
        })?;
        let (history, batch) = (self.clone(), Batch::default());
        let batch_bytes = BATCH_BYTES;
        let sound_until_ms = staged.from_ms.max(staged.dropped_ms);
        Ok((
            Intake {
                history,
                epoch,
                upto,
                at,
                sound_until_ms,
                batch,
                batch_bytes,
                is_whole: false,
            },
            at,
        ))
    }

    /// Whether this node has all the history for the snapshot at index `upto`, either from a
    /// finished transfer or from its own log.
    pub(crate) fn is_whole(&self, upto: u64) -> bool {
        let books = self.core.file.books();
        books.whole == Some(upto) || books.layout.applied >= upto
    }

    #[cfg(test)]
    pub(crate) fn staged_partitions(&self) -> u64 {
        self.core.file.books().layout.staged.count
    }

    /// Makes the received history visible and durable, when the snapshot `table` at index `upto` is
    /// installed. If the history has not arrived completely, records a gap instead. Blocks the
    /// calling thread.
    pub(crate) fn adopt(&self, upto: u64, table: &LockTable) -> Result<(), StorageFault> {
        // First take over the snapshot's record limit, and its *claims*: the domains and policies
        // for which old records are kept beyond that limit. With those of the old state, the trim
        // below could delete too much.
        self.follow_claims(table);
        self.keep_at_most(table.limits().history_max, upto);
        self.flush(u64::MAX)?;
        let retention = self.core.pending.retention();
        let before_ms = self.core.file.transact(|txn, books| {
            let layout = &mut books.layout;
            let whole = books.whole.take() == Some(upto);
            books.epoch += 1;
            books.start_overs = 0;
            let leaves_gap = layout.staged.dropped_ms > layout.staged.from_ms;
            if leaves_gap && layout.applied >= upto {
                // The received records leave a gap, but this node's own history already reaches the
                // snapshot. So keep its own, and discard the received ones.
                discard(txn, &mut layout.staged)?;
            } else if whole {
                if leaves_gap {
                    forget_own(txn, layout)?;
                }
                forget_known(txn, layout)?;
                forget_later(txn, layout.staged, table)?;
                publish(txn, layout)?;
            } else if layout.applied < upto {
                let peer_dropped_ms = layout.staged.dropped_ms;
                discard(txn, &mut layout.staged)?;
                layout.dropped_ms = layout.dropped_ms.max(peer_dropped_ms).max(table.at_ms());
            }
            layout.applied = layout.applied.max(upto);
            let before_ms = layout.before_ms.max(retention.before_ms);
            // Trim in this same transaction. If the node crashed with an oversized history, its
            // next start would raise the default budget to that size.
            self.core.file.trim(txn, layout, Retention { before_ms, ..retention })?;
            Ok(before_ms)
        })?;
        self.core.pending.jump(upto, before_ms);
        Ok(())
    }
}

impl Intake {
    #[cfg(test)]
    pub(crate) fn in_batches_of(self, batch_bytes: usize) -> Self {
        Self { batch_bytes, ..self }
    }

    /// Whether the transfer's last parcel has been received and written.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Adds a parcel from a peer, after checking that the peer has not deleted records which should
    /// have come before it.
    ///
    /// On such a gap, this discards the staged records and fails, and the next transfer asks for
    /// the peer's whole history. After `START_OVERS_MAX` such restarts, the gap is accepted.
    pub(crate) fn add_from_peer(&mut self, parcel: Parcel) -> Result<(), IntakeError> {
        let file = &self.history.core.file;
        let has_earlier_records = self.at.ended != Key::default();
        let follows_gap = parcel.dropped_ms > self.sound_until_ms;
        if has_earlier_records && follows_gap && file.books().start_overs < START_OVERS_MAX {
            let refusal = file.transact(|txn, books| {
                if books.epoch != self.epoch {
                    return Ok(IntakeError::Superseded);
                }
                books.start_overs += 1;
                discard(txn, &mut books.layout.staged)?;
                Ok(IntakeError::Gap)
            })?;
            return Err(refusal);
        }
        self.sound_until_ms = self.sound_until_ms.max(parcel.dropped_ms);
        self.add(parcel)
    }

    /// Adds a parcel. All its rows are validated before any is written.
    pub(crate) fn add(&mut self, parcel: Parcel) -> Result<(), IntakeError> {
        if self.is_whole {
            return Err(IntakeError::Order);
        }
        self.batch.dropped_ms = self.batch.dropped_ms.max(parcel.dropped_ms);
        self.batch.before_ms = self.batch.before_ms.max(parcel.before_ms);
        for row in &parcel.records {
            self.record(row)?;
        }
        for (revision, row) in &parcel.audits {
            let (at_ms, record) = codec::decode_audit(row)?;
            self.batch.bytes += row.len();
            self.batch.audits.push(Audited {
                revision: *revision,
                at_ms,
                record: Arc::new(record),
            });
        }
        for (first, row) in &parcel.changes {
            self.changes(*first, row)?;
        }
        if parcel.last || self.batch.bytes >= self.batch_bytes {
            self.write(parcel.last)?;
        }
        Ok(())
    }

    fn record(&mut self, row: &[u8]) -> Result<(), IntakeError> {
        let record = Arc::new(codec::decode_record(row)?);
        let key = (record.ended_at_ms, record.grant.token.0);
        if key <= self.at.ended {
            return Err(IntakeError::Order);
        }
        self.at.ended = key;
        self.batch.bytes += row.len();
        self.batch.generation.push(&record);
        Ok(())
    }

    fn changes(&mut self, first: u64, row: &[u8]) -> Result<(), IntakeError> {
        if first <= self.at.revision {
            return Err(IntakeError::Order);
        }
        let changes = codec::decode_changes(first, row)?;
        self.at.revision = changes.last().map_or(self.at.revision, |change| change.revision);
        self.batch.bytes += row.len();
        self.batch.changes.extend(changes);
        Ok(())
    }

    fn write(&mut self, last: bool) -> Result<(), IntakeError> {
        let batch = std::mem::take(&mut self.batch);
        let retention = self.history.core.pending.retention();
        let file = &self.history.core.file;
        file.transact(|txn, books| {
            if books.epoch != self.epoch {
                return Ok(Err(IntakeError::Superseded));
            }
            let staged = &mut books.layout.staged;

            staged.dropped_ms = staged.dropped_ms.max(batch.dropped_ms);
            staged.before_ms = staged.before_ms.max(batch.before_ms);
            stage(txn, staged, &batch.generation, retention)?;
            writer::insert_audits(txn, &batch.audits)?;
            writer::append_changes(txn, batch.changes.iter())?;
            trim::trim_changes(txn, file.keep_changes)?;
            trim::trim_audits(txn, file.keep_audits)?;
            if last {
                books.whole = Some(self.upto);
            }
            Ok(Ok(()))
        })??;
        self.is_whole = last;
        Ok(())
    }
}

/// Returns the key after which the peer must continue to send records.
///
/// If the records staged by an interrupted transfer reach `from_ms`, the transfer resumes after
/// them. Otherwise they are discarded, and it begins at `from_ms`.
fn resume(txn: &WriteTransaction, staged: &mut Staged, from_ms: u64) -> Result<Key, redb::Error> {
    let end = match staged.count.checked_sub(1) {
        Some(last) => last_ended(&PartitionMut::open(txn, Shelf::Staged, last)?)?,
        None => None,
    };
    if let Some(end) = end.filter(|(ms, _)| *ms >= from_ms) {
        return Ok(end);
    }
    discard(txn, staged)?;
    staged.from_ms = from_ms;
    Ok((from_ms, 0))
}

fn discard(txn: &WriteTransaction, staged: &mut Staged) -> Result<(), redb::Error> {
    for partition in 0..staged.count {
        tables::delete(txn, Shelf::Staged, partition)?;
    }
    *staged = Staged::default();
    Ok(())
}

fn stage(
    txn: &WriteTransaction,
    staged: &mut Staged,
    generation: &Generation,
    retention: Retention,
) -> Result<(), redb::Error> {
    if generation.records().is_empty() {
        return Ok(());
    }
    let full = match staged.count.checked_sub(1) {
        Some(last) => trim::is_full(&PartitionMut::open(txn, Shelf::Staged, last)?, retention)?,
        None => true,
    };
    staged.count += u64::from(full);
    insert_records(PartitionMut::open(txn, Shelf::Staged, staged.count - 1)?, generation.records())
}

/// Discards the staged records of a transfer, and cancels that transfer, once this node has got
/// newer records by applying its own log.
pub(super) fn discard_obsolete_transfer(
    txn: &WriteTransaction,
    books: &mut Bookkeeping,
) -> Result<(), redb::Error> {
    let layout = &mut books.layout;
    let Some(last) = layout.staged.count.checked_sub(1) else { return Ok(()) };
    let staged = last_ended(&PartitionMut::open(txn, Shelf::Staged, last)?)?;
    let known = last_ended(&PartitionMut::open(txn, Shelf::Kept, layout.current)?)?;
    // Count the staged records as reaching at least the peer's `dropped_ms`. A transfer that has
    // started over first brings the peer's reserve, whose records are older than this node's, and
    // it must not be cancelled for that.
    if known.map(|(ms, _)| ms) > staged.map(|(ms, _)| ms.max(layout.staged.dropped_ms)) {
        discard(txn, &mut layout.staged)?;
        books.epoch += 1;
        books.start_overs = 0;
        books.whole = None;
    }
    Ok(())
}

/// Deletes all of this node's visible records, including the reserve, so that the peer's can
/// replace them.
fn forget_own(txn: &WriteTransaction, layout: &mut tables::Layout) -> Result<(), redb::Error> {
    for partition in layout.first..=layout.current {
        tables::delete(txn, Shelf::Kept, partition)?;
    }
    layout.first = layout.current;
    Ok(tables::delete_reserve(txn)?)
}

/// Removes staged records that this node already has. These are the records of the millisecond at
/// which the transfer began, and those that the log has delivered during the transfer.
fn forget_known(txn: &WriteTransaction, layout: &tables::Layout) -> Result<(), redb::Error> {
    let mut known = Vec::new();
    for partition in layout.first..=layout.current {
        let target = PartitionMut::open(txn, Shelf::Kept, partition)?;
        for row in target.by_time.range((layout.staged.from_ms, 0)..)? {
            known.push(row?.0.value().1);
        }
    }
    for partition in 0..layout.staged.count {
        let mut target = PartitionMut::open(txn, Shelf::Staged, partition)?;
        known.iter().try_for_each(|token| remove(&mut target, *token))?;
    }
    Ok(())
}

/// Removes staged records of grants that had not yet ended in the snapshot `table`. Applying the
/// log after the snapshot will record them, so they would appear twice.
fn forget_later(
    txn: &WriteTransaction,
    staged: Staged,
    table: &LockTable,
) -> Result<(), redb::Error> {
    let at_ms = table.at_ms();
    let is_later = |(ms, token): Key| {
        ms > at_ms || token > table.last_token().0 || table.grant(Token(token)).is_some()
    };
    for partition in 0..staged.count {
        let mut target = PartitionMut::open(txn, Shelf::Staged, partition)?;
        let mut later = Vec::new();
        for row in target.by_time.range((at_ms, 0)..)? {
            later.extend(Some(row?.0.value()).filter(|key| is_later(*key)));
        }
        later.into_iter().try_for_each(|(_, token)| remove(&mut target, token))?;
    }
    Ok(())
}

/// Makes the staged partitions the newest visible ones.
fn publish(txn: &WriteTransaction, layout: &mut tables::Layout) -> Result<(), redb::Error> {
    let staged = std::mem::take(&mut layout.staged);
    for partition in 0..staged.count {
        layout.current += 1;
        tables::publish(txn, partition, layout.current)?;
    }
    layout.dropped_ms = layout.dropped_ms.max(staged.dropped_ms);
    layout.before_ms = layout.before_ms.max(staged.before_ms);
    Ok(())
}
