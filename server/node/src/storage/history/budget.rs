//! Retention by size, so that the history does not fill its volume.
//!
//! The budget never follows free space: another program that fills the disk must not cost records.
//! It counts the pages of ended grants and changes. Audit records are neither counted nor dropped.

use super::FILE;
use super::reserve::{HistoryReserve, Rescue};
use super::shares::Claims;
use super::tables::{self, Layout, PartitionMut, Shelf};
use crate::runtime;
use parking_lot::Mutex;
use redb::{Database, ReadableTableMetadata, WriteTransaction};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The default is this part of what the disk reserve leaves. The log and the snapshots need room too,
/// and the file outgrows its content because redb copies on write.
const VOLUME_PARTS: u64 = 4;
/// A partition is closed at this part of the budget, so that records go in small steps.
const PARTITION_PARTS: u64 = 16;
/// A partition above this part of the budget loses single rows: dropping it would cost too many.
const OVERSIZED_PARTS: u64 = 4;
/// Changes give way to ended grants until they have only this part of the budget.
const CHANGES_PARTS: u64 = 4;
/// A file of more than this many budgets is mostly free pages, so a start compacts it.
const COMPACT_ABOVE: u64 = 2;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Debug, Clone)]
pub(crate) struct BudgetSetup {
    pub(crate) dir: PathBuf,
    /// `None` follows the size of the volume.
    pub(crate) max_bytes: Option<u64>,
    pub(crate) reserve_bytes: u64,
}

pub(super) struct Budget {
    setup: BudgetSetup,
    /// It only rises: on ZFS a volume seems to shrink when others fill the pool.
    max_bytes: AtomicU64,
    /// The sizes of closed partitions. To measure one reads all of its pages.
    measured: Mutex<BTreeMap<u64, Size>>,
    /// The size of the history's reserve, and the `dropped_ms` at which it was measured.
    reserve_size: Mutex<Option<(u64, Size)>>,
    dropped_at: Mutex<Option<Instant>>,
}

/// Outdated once the partition has lost rows.
struct Size {
    rows: u64,
    bytes: u64,
}

impl BudgetSetup {
    /// `None` if the file system reports no size.
    fn wanted_bytes(&self) -> Option<u64> {
        if self.max_bytes.is_some() {
            return self.max_bytes;
        }
        let volume = rustix::fs::statvfs(&self.dir).ok()?;
        let total = volume.f_blocks.saturating_mul(volume.f_frsize);
        // One reserve is in the log and one must stay free. Together they take at most half.
        let reserved = self.reserve_bytes.saturating_mul(2).min(total / 2);
        (total > 0).then_some((total - reserved) / VOLUME_PARTS)
    }
}

impl Budget {
    /// Fits the file to its budget. Only a start can shrink it: compaction allows no readers.
    pub(super) fn open(
        db: &mut Database,
        setup: BudgetSetup,
        reserve: &HistoryReserve,
        read_claims: impl FnOnce() -> io::Result<Claims>,
    ) -> Result<Option<Self>, redb::Error> {
        let Some(wanted) = setup.wanted_bytes() else { return Ok(None) };
        let budget = Self {
            setup,
            max_bytes: AtomicU64::new(wanted),
            measured: Mutex::default(),
            reserve_size: Mutex::default(),
            dropped_at: Mutex::default(),
        };
        if budget.file_fits() {
            return Ok(Some(budget));
        }
        let mut layout = tables::read_layout(&*db)?;
        let txn = db.begin_write()?;
        let changes = table_bytes(&txn.open_table(tables::CHANGES)?)?;
        let found = budget.records_bytes(&txn, &layout)? + changes;
        if budget.setup.max_bytes.is_none() {
            // The default stops growth. Only an operator makes a history smaller.
            budget.max_bytes.fetch_max(found, Ordering::Relaxed);
        }
        if found > budget.max_bytes() {
            *reserve.claims.lock() = read_claims()?;
            let rescue = reserve.within(u64::MAX, Some(budget.max_bytes()));
            budget.enforce(&txn, &mut layout, &rescue)?;
        }
        tables::write_layout(&txn, layout)?;
        txn.commit()?;
        let bytes = budget.setup.dir.join(FILE).metadata()?.blocks() * BLOCK_BYTES;
        if bytes / COMPACT_ABOVE > budget.max_bytes() {
            tracing::info!(bytes, max_bytes = budget.max_bytes(), "compacting the history");
            db.compact()?;
        }
        Ok(Some(budget))
    }

    pub(super) fn max_bytes(&self) -> u64 {
        self.max_bytes.load(Ordering::Relaxed)
    }

    /// A batch is in the file before older records make room for it, so it must be small.
    pub(super) fn batch_bytes(&self) -> u64 {
        self.max_bytes() / PARTITION_PARTS
    }

    /// When this process last dropped ended grants for lack of room.
    pub(super) fn dropped_at(&self) -> Option<Instant> {
        *self.dropped_at.lock()
    }

    /// Drops the oldest changes and ended grants until the rest fits.
    pub(super) fn enforce(
        &self,
        txn: &WriteTransaction,
        layout: &mut Layout,
        rescue: &Rescue<'_>,
    ) -> Result<(), redb::Error> {
        // The volume may have been enlarged.
        self.max_bytes.fetch_max(self.setup.wanted_bytes().unwrap_or(0), Ordering::Relaxed);
        if self.file_fits() {
            return Ok(());
        }
        let max = self.max_bytes();
        if partition_bytes(txn, layout.current)? > max / PARTITION_PARTS {
            layout.current += 1;
        }
        let mut records = self.records_bytes(txn, layout)?;
        let changes = fit_changes(txn, max.saturating_sub(records).max(max / CHANGES_PARTS))?;
        while records + changes > max && layout.first < layout.current {
            self.drop_oldest(txn, layout, records + changes - max, rescue)?;
            records = self.records_bytes(txn, layout)?;
        }
        Ok(())
    }

    /// The usual case, in which nothing has to be measured.
    fn file_fits(&self) -> bool {
        self.setup.dir.join(FILE).metadata().is_ok_and(|file| file.len() <= self.max_bytes())
    }

    fn records_bytes(&self, txn: &WriteTransaction, layout: &Layout) -> Result<u64, redb::Error> {
        self.measured.lock().retain(|partition, _| *partition >= layout.first);
        let mut total = partition_bytes(txn, layout.current)? + self.reserved_bytes(txn, layout)?;
        for partition in layout.first..layout.current {
            total += self.closed_bytes(txn, partition)?;
        }
        Ok(total)
    }

    fn reserved_bytes(&self, txn: &WriteTransaction, layout: &Layout) -> Result<u64, redb::Error> {
        let reserve = PartitionMut::reserve(txn)?;
        let rows = reserve.records.len()?;
        let mut measured = self.reserve_size.lock();
        if let Some((dropped_ms, size)) = &*measured
            && *dropped_ms == layout.dropped_ms
            && size.rows == rows
        {
            return Ok(size.bytes);
        }
        let bytes = tables_bytes(&reserve)?;
        *measured = Some((layout.dropped_ms, Size { rows, bytes }));
        Ok(bytes)
    }

    fn closed_bytes(&self, txn: &WriteTransaction, partition: u64) -> Result<u64, redb::Error> {
        let rows = PartitionMut::open(txn, Shelf::Kept, partition)?.records.len()?;
        let mut measured = self.measured.lock();
        if let Some(size) = measured.get(&partition).filter(|size| size.rows == rows) {
            return Ok(size.bytes);
        }
        let bytes = partition_bytes(txn, partition)?;
        measured.insert(partition, Size { rows, bytes });
        Ok(bytes)
    }

    /// Drops the oldest partition, or about `excess` bytes of it, and notes what is missing.
    fn drop_oldest(
        &self,
        txn: &WriteTransaction,
        layout: &mut Layout,
        excess: u64,
        rescue: &Rescue<'_>,
    ) -> Result<(), redb::Error> {
        let bytes = self.closed_bytes(txn, layout.first)?;
        let len = PartitionMut::open(txn, Shelf::Kept, layout.first)?.records.len()?;
        let last_ms = if bytes > excess.max(self.max_bytes() / OVERSIZED_PARTS) {
            let step = excess.max(bytes / PARTITION_PARTS);
            let rows = len.saturating_mul(step).div_ceil(bytes);
            rescue.take_from_oldest(txn, layout, rows)?;
            tables::drop_rows(&mut PartitionMut::open(txn, Shelf::Kept, layout.first)?, rows)?
        } else {
            rescue.take_from_oldest(txn, layout, len)?;
            let last = tables::last_ended(&PartitionMut::open(txn, Shelf::Kept, layout.first)?)?;
            tables::delete(txn, Shelf::Kept, layout.first)?;
            layout.first += 1;
            last.map(|(ms, _)| ms)
        };
        if let Some(last_ms) = last_ms {
            // That millisecond itself is incomplete.
            layout.dropped_ms = layout.dropped_ms.max(last_ms.saturating_add(1));
            let is_first = self.dropped_at.lock().replace(runtime::now()).is_none();
            if is_first {
                tracing::warn!(
                    max_bytes = self.max_bytes(),
                    "the lock history has reached its disk budget, so the oldest records of ended \
                     grants are deleted early: see --history-max-bytes"
                );
            }
        }
        Ok(())
    }
}

/// Drops the oldest changes above `max` bytes, and returns the size of the rest. The last block
/// stays, because it names the newest stored revision.
fn fit_changes(txn: &WriteTransaction, max: u64) -> Result<u64, redb::Error> {
    let mut blocks = txn.open_table(tables::CHANGES)?;
    let mut bytes = table_bytes(&blocks)?;
    while bytes > max && blocks.len()? > 1 {
        // A block may take a page of twice its length.
        let mut left = (bytes - max).div_ceil(2);
        while left > 0 && blocks.len()? > 1 {
            let dropped = blocks.pop_first()?.map_or(0, |(_, block)| block.value().len());
            left = left.saturating_sub(dropped as u64);
        }
        bytes = table_bytes(&blocks)?;
    }
    Ok(bytes)
}

fn partition_bytes(txn: &WriteTransaction, partition: u64) -> Result<u64, redb::Error> {
    tables_bytes(&PartitionMut::open(txn, Shelf::Kept, partition)?)
}

fn tables_bytes(partition: &PartitionMut<'_>) -> Result<u64, redb::Error> {
    Ok(table_bytes(&partition.records)?
        + table_bytes(&partition.by_resource)?
        + table_bytes(&partition.by_client)?
        + table_bytes(&partition.by_time)?)
}

fn table_bytes(table: &impl ReadableTableMetadata) -> Result<u64, redb::Error> {
    let stats = table.stats()?;
    Ok(stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
}
