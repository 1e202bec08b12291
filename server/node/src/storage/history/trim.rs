//! Enforces the history's limits on the number and the age of its records.
//!
//! The records of ended grants are stored in *partitions*, groups of tables of which only the
//! newest is written to. When that one is full, it is *closed* and a new one begins. Old records
//! are normally deleted a whole partition at a time, which is much cheaper than row by row. Before
//! records are deleted for their number, a `Rescue` copies some of them to the history's reserve,
//! which keeps them for longer.

use super::pending::Retention;
use super::reserve::Rescue;
use super::tables::{self, Layout, PartitionMut, Shelf};
use crate::codec;
use redb::{ReadableTable, ReadableTableMetadata, WriteTransaction};

/// A partition is closed when it holds the record limit divided by this, so that old records are
/// deleted in small steps.
const PARTITIONS: u64 = 16;
/// The file may exceed its record limit by the limit divided by this, before single rows are
/// deleted.
///
/// That allowance is two normal partitions, so deleting whole partitions is usually enough. Single
/// rows are deleted only from a partition that a large batch has filled, or that was filled under a
/// higher limit.
const EXCESS_PARTS: u64 = 8;
/// The most records at which a partition is closed, however high the record limit is. A larger
/// partition has deeper trees, so its inserts would touch more pages.
const PARTITION_MAX: u64 = 65_536;
/// A partition is also closed when its end times span more than this, four days. Otherwise one that
/// fills slowly would keep getting new records, and could never be deleted by age.
const SPAN_MS: u64 = 4 * 24 * 3_600_000;

/// Starts a new partition if the current one is full, and deletes the oldest records that exceed
/// the limits on count and age.
pub(super) fn trim(
    txn: &WriteTransaction,
    layout: &mut Layout,
    retention: Retention,
    rescue: &Rescue<'_>,
) -> Result<(), redb::Error> {
    layout.before_ms = layout.before_ms.max(retention.before_ms);
    if is_full(&PartitionMut::open(txn, Shelf::Kept, layout.current)?, retention)? {
        layout.current += 1;
    }
    let mut lens = Vec::new();
    for partition in layout.first..layout.current {
        lens.push(PartitionMut::open(txn, Shelf::Kept, partition)?.records.len()?);
    }
    let mut total = lens.iter().sum::<u64>();
    if layout.first <= layout.current {
        total += PartitionMut::open(txn, Shelf::Kept, layout.current)?.records.len()?;
    }
    for len in lens {
        let ended = span_ms(&PartitionMut::open(txn, Shelf::Kept, layout.first)?)?;
        let expired = ended.is_none_or(|(_, last)| last < retention.before_ms);
        // Keep this partition if the others alone have fewer than `keep` records, unless all of its
        // records are too old.
        if total - len < retention.keep && !expired {
            break;
        }
        if !expired {
            rescue.take_from_oldest(txn, layout, len)?;
        }
        layout.dropped_ms = layout.dropped_ms.max(ended.map_or(0, |(_, last)| last));
        tables::delete(txn, Shelf::Kept, layout.first)?;
        layout.first += 1;
        total -= len;
    }
    let excess = total.saturating_sub(retention.keep);
    if excess > retention.keep / EXCESS_PARTS {
        // The loop above has stopped at a partition with more than `excess` rows, so all of them
        // can be taken from that partition.
        rescue.take_from_oldest(txn, layout, excess)?;
        let mut oldest = PartitionMut::open(txn, Shelf::Kept, layout.first)?;
        let last_ms = tables::drop_rows(&mut oldest, excess)?;
        layout.dropped_ms = layout.dropped_ms.max(last_ms.unwrap_or(0));
    }
    rescue.trim(txn, layout)
}

pub(super) fn is_full(
    target: &PartitionMut<'_>,
    retention: Retention,
) -> Result<bool, redb::Error> {
    let len = target.records.len()?;
    let span = span_ms(target)?;
    Ok(len >= (retention.keep / PARTITIONS).clamp(1, PARTITION_MAX)
        || span.is_some_and(|(first, last)| last - first > SPAN_MS || last < retention.before_ms))
}

/// The earliest and the latest end time in the partition. `None` if it is empty.
fn span_ms(target: &PartitionMut<'_>) -> Result<Option<(u64, u64)>, redb::Error> {
    let first = target.by_time.first()?.map(|(key, _)| key.value().0);
    let last = target.by_time.last()?.map(|(key, _)| key.value().0);
    Ok(first.zip(last))
}

/// Deletes old changes of the lock table, which are stored in blocks for the clients that watch
/// them. Only whole blocks go, and the newest `keep` changes stay.
pub(super) fn trim_changes(txn: &WriteTransaction, keep: u64) -> Result<(), redb::Error> {
    let mut table = txn.open_table(tables::CHANGES)?;
    let Some(newest) = table.last()?.map(|(key, _)| key.value()) else { return Ok(()) };
    let cutoff = newest.saturating_sub(keep);
    loop {
        let mut blocks = table.iter()?;
        let first = blocks.next().transpose()?.map(|(key, _)| key.value());
        let second = blocks.next().transpose()?.map(|(key, _)| key.value());
        drop(blocks);
        match (first, second) {
            (Some(first), Some(second)) if second <= cutoff => drop(table.remove(first)?),
            _ => return Ok(()),
        }
    }
}

/// Drops all but the newest `keep` audit records.
pub(super) fn trim_audits(txn: &WriteTransaction, keep: u64) -> Result<(), redb::Error> {
    let mut table = txn.open_table(tables::AUDIT)?;
    while table.len()? > keep.max(1) && table.pop_first()?.is_some() {}
    // A full log may lack older records even if none was deleted here, because it may have come
    // from a peer or a backup.
    if table.len()? >= keep
        && let Some((_, oldest)) = table.first()?
    {
        let (at_ms, _) = codec::decode_audit(oldest.value()).map_err(tables::damaged)?;
        tables::mark_audits_dropped(txn, at_ms)?;
    }
    Ok(())
}
