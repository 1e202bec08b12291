//! The thread that moves records into the file.
//!
//! A batch costs by the pages that it touches. So each index is filled in key order, and
//! neighbouring rows share one page copy.

use super::file::HistoryFile;
use super::generation::Generation;
use super::intake::{damaged, drop_outrun};
use super::journal::BLOCK;
use super::pending::{Job, Pending};
use super::tables::{self, Key, PartitionMut, Shelf, client_key, resource_key};
use super::{Audited, FILE, trim};
use crate::change::Change;
use crate::codec;
use crate::storage::fatal::{Fatal, Sentinel, StorageFault};
use leasehold_core::command::Mode;
use redb::{ReadableTable, WriteTransaction};

pub(super) fn run(pending: &Pending, file: &HistoryFile, fatal: Fatal) {
    let _sentinel = Sentinel { fatal, file: FILE };
    loop {
        let job = pending.next();
        if let Err(fault) = write(file, &job) {
            return pending.fail(&fault);
        }
        pending.done(&job);
        if job.last {
            return;
        }
    }
}

fn write(file: &HistoryFile, job: &Job) -> Result<(), StorageFault> {
    file.transact(|txn, books| {
        books.layout.applied = books.layout.applied.max(job.applied);
        insert_records(
            PartitionMut::open(txn, Shelf::Kept, books.layout.current)?,
            &job.generation,
        )?;
        append_changes(txn, job.changes.iter().flat_map(|batch| batch.iter()))?;
        insert_audits(txn, &job.audits)?;
        drop_outrun(txn, books)?;
        trim::trim(txn, &mut books.layout, job.retention)?;
        trim::trim_changes(txn, file.keep_changes)?;
        trim::trim_audits(txn, file.keep_audits)
    })
}

/// Inserts the records and their rows in the three indexes.
pub(super) fn insert_records(
    mut target: PartitionMut<'_>,
    generation: &Generation,
) -> Result<(), redb::Error> {
    let scratch = &mut Vec::new();
    let mut records: Vec<_> = generation.records().iter().collect();
    // Nearly sorted already: tokens rise, and most locks are held for a similar time.
    records.sort_by_key(|record| record.grant.token);
    for record in records {
        scratch.clear();
        codec::encode_record(record, scratch);
        target.records.insert(record.grant.token.0, scratch.as_slice())?;
    }
    let records = generation.records();
    for (key, at) in sorted(generation, |at| resource_key(&records[at].grant.resource)) {
        target.by_resource.insert(key, records[at].grant.mode == Mode::Exclusive)?;
    }
    for (key, _) in sorted(generation, |at| client_key(&records[at].grant.owner.client)) {
        target.by_client.insert(key, ())?;
    }
    for (key, _) in sorted(generation, |at| records[at].ended_at_ms) {
        target.by_time.insert(key, ())?;
    }
    Ok(())
}

/// Skips stored revisions: a peer and the log may deliver the same changes.
pub(super) fn append_changes<'a>(
    txn: &WriteTransaction,
    changes: impl Iterator<Item = &'a Change>,
) -> Result<(), redb::Error> {
    let scratch = &mut Vec::new();
    let mut table = txn.open_table(tables::CHANGES)?;
    let newest = newest_change(&table)?;
    let new: Vec<_> = changes.filter(|change| change.revision > newest).cloned().collect();
    // An installed snapshot may leave a gap in the revisions.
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

/// Key and position of each record, in the order of an index.
fn sorted(generation: &Generation, key: impl Fn(usize) -> u64) -> Vec<(Key, usize)> {
    let records = generation.records().iter().enumerate();
    let mut rows: Vec<_> = records.map(|(at, r)| ((key(at), r.grant.token.0), at)).collect();
    rows.sort_unstable();
    rows
}
