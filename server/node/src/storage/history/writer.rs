//! The thread that writes the history file.
//!
//! It takes the queued records of ended grants, changes and audit records as one batch, inserts
//! them, and deletes what exceeds the history's limits, all in one transaction. That transaction
//! may also build the index by name for one partition that an older release has written.
//!
//! The records of ended grants are stored in *partitions*, each with those of one period. A
//! *change* is an event of the lock table that clients can watch, and its *revision* is its
//! sequence number.

use super::by_name::Unchecked;
use super::file::HistoryFile;
use super::insert::insert_records;
use super::intake::discard_obsolete_transfer;
use super::pending::{Job, Pending};
use super::revisions::BLOCK;
use super::tables::{self, PartitionMut, Shelf, damaged};
use super::{Audited, FILE, trim};
use crate::change::Change;
use crate::codec;
use crate::storage::fatal::{Fatal, Sentinel, StorageFault};
use redb::{ReadableTable, WriteTransaction};

pub(super) fn run(pending: &Pending, file: &HistoryFile, fatal: Fatal) {
    let _sentinel = Sentinel { fatal, file: FILE };
    let mut unchecked = Unchecked::all(file.books().layout);
    loop {
        if let Some(budget) = &file.budget {
            pending.set_batch_bytes(budget.batch_bytes());
        }
        let job = pending.next();
        match write(file, &job, &mut unchecked) {
            Ok(true) => pending.write_again(),
            Ok(false) => {}
            Err(fault) => return pending.fail(&fault),
        }
        pending.done(&job);
        if job.last {
            return;
        }
    }
}

/// Writes one batch and enforces the limits. Returns whether it has also built the index by name
/// for an old partition. In that case the caller runs it again at once, because more partitions may
/// lack their index.
fn write(file: &HistoryFile, job: &Job, unchecked: &mut Unchecked) -> Result<bool, StorageFault> {
    file.transact(|txn, books| {
        books.layout.applied = books.layout.applied.max(job.applied);
        insert_records(
            PartitionMut::open(txn, Shelf::Kept, books.layout.current)?,
            job.generation.records(),
        )?;
        append_changes(txn, job.changes.iter().flat_map(|batch| batch.iter()))?;
        insert_audits(txn, &job.audits)?;
        // Delete records received from a peer, if this node no longer needs them.
        discard_obsolete_transfer(txn, books)?;
        trim::trim_changes(txn, file.keep_changes)?;
        file.trim(txn, &mut books.layout, job.retention)?;
        trim::trim_audits(txn, file.keep_audits)?;
        Ok(job.may_index && unchecked.index_next(txn, &books.layout, file.budget.as_ref())?)
    })
}

/// Appends `changes` to the file in blocks. Revisions up to the newest stored one are skipped,
/// because both a peer and the log may deliver the same changes.
pub(super) fn append_changes<'a>(
    txn: &WriteTransaction,
    changes: impl Iterator<Item = &'a Change>,
) -> Result<(), redb::Error> {
    let scratch = &mut Vec::new();
    let mut table = txn.open_table(tables::CHANGES)?;
    let newest = newest_change(&table)?;
    let new: Vec<_> = changes.filter(|change| change.revision > newest).cloned().collect();
    // A block must hold consecutive revisions, so start a new one at each gap. An installed
    // snapshot can leave such a gap.
    for run in new.chunk_by(|a, b| a.revision.checked_add(1) == Some(b.revision)) {
        for block in run.chunks(BLOCK) {
            scratch.clear();
            codec::encode_changes(block, scratch);
            table.insert(block[0].revision, scratch.as_slice())?;
        }
    }
    Ok(())
}

/// The newest stored revision, or 0.
pub(super) fn newest_change(
    table: &impl ReadableTable<u64, &'static [u8]>,
) -> Result<u64, redb::Error> {
    let Some((first, block)) = table.last()? else { return Ok(0) };
    let block = codec::decode_changes(first.value(), block.value()).map_err(damaged)?;
    Ok(block.last().map_or(first.value(), |change| change.revision))
}

pub(super) fn insert_audits(txn: &WriteTransaction, audits: &[Audited]) -> Result<(), redb::Error> {
    let scratch = &mut Vec::new();
    let mut table = txn.open_table(tables::AUDIT)?;
    for audited in audits {
        scratch.clear();
        codec::encode_audit(audited.at_ms, &audited.record, scratch);
        table.insert(audited.revision, scratch.as_slice())?;
    }
    Ok(())
}
