//! Limits the size of the history file to a *budget* in bytes, so that the history does not fill
//! its volume.
//!
//! The records of ended grants are stored in *partitions*, groups of tables that are filled one
//! after the other. Only the newest is written to, and the others are *closed*. When the file
//! exceeds its budget, the oldest partitions are deleted, and so are the oldest *changes*, the
//! events that watchers read. Some records of a deleted partition move to the history's *reserve*,
//! which keeps them for longer.
//!
//! The budget does not depend on the free space, so no records are deleted when another program
//! fills the disk. It counts the pages of ended grants and changes. Audit records are neither
//! counted nor deleted.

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

/// The default budget is the volume's size, less the *disk reserve*, divided by this. The disk
/// reserve is space kept for releases and expiries, and is unrelated to the history's reserve.
///
/// The log and the snapshots need room too, and the file is larger than its content, because redb
/// copies on write.
const VOLUME_PARTS: u64 = 4;
/// A partition is closed when it exceeds the budget divided by this, so that old records are
/// deleted in small steps.
const PARTITION_PARTS: u64 = 16;
/// A partition that exceeds the budget divided by this is trimmed row by row, because deleting all
/// of it would lose too many records at once.
const OVERSIZED_PARTS: u64 = 4;
/// When the history is over its budget, old changes are deleted before ended grants. But the
/// changes may always keep the budget divided by this.
const CHANGES_PARTS: u64 = 4;
/// A start compacts the file if it is more than this many times the budget, because it then
/// consists mostly of free pages.
const COMPACT_ABOVE: u64 = 2;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Debug, Clone)]
pub(crate) struct BudgetSetup {
    pub(crate) dir: PathBuf,
    /// The configured budget in bytes. With `None`, the budget is derived from the size of the
    /// volume.
    pub(crate) max_bytes: Option<u64>,
    pub(crate) reserve_bytes: u64,
}

pub(super) struct Budget {
    setup: BudgetSetup,
    /// The budget in force. It never falls while the node runs: on ZFS, a volume seems to shrink
    /// when others fill the pool, and that must not delete records.
    max_bytes: AtomicU64,
    /// A cache of the sizes of closed partitions, by number, because measuring a partition reads
    /// all of its pages.
    measured: Mutex<BTreeMap<u64, Size>>,
    /// The cached size of the history's reserve, with the `dropped_ms` at which it was measured.
    /// That is the end time of the newest deleted record, so deleting records invalidates the
    /// cache.
    reserve_size: Mutex<Option<(u64, Size)>>,
    dropped_at: Mutex<Option<Instant>>,
}

/// The measured size of a partition. It is valid only while the partition still has this number of
/// `rows`, as [`count_rows`] counts them.
struct Size {
    rows: u64,
    bytes: u64,
}

impl BudgetSetup {
    /// The configured budget, or else the default for this volume. `None` if neither exists,
    /// because the file system reports no size.
    fn wanted_bytes(&self) -> Option<u64> {
        if self.max_bytes.is_some() {
            return self.max_bytes;
        }
        let volume = rustix::fs::statvfs(&self.dir).ok()?;
        let total = volume.f_blocks.saturating_mul(volume.f_frsize);
        // Subtract the disk reserve twice: it is allocated once inside the log, and as much again
        // must stay free for the node to accept acquires. On a small volume, subtract at most half.
        let reserved = self.reserve_bytes.saturating_mul(2).min(total / 2);
        (total > 0).then_some((total - reserved) / VOLUME_PARTS)
    }
}

impl Budget {
    /// Determines the budget at the node's start, and trims and compacts the file if it is too
    /// large. Returns `None` if there is no budget.
    ///
    /// The file can be compacted only now, because redb allows no readers during a compaction.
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
        if budget.file_fits(0) {
            return Ok(Some(budget));
        }
        let mut layout = tables::read_layout(&*db)?;
        let txn = db.begin_write()?;
        let found = budget.used_bytes(&txn, &layout)?;
        if budget.setup.max_bytes.is_none() {
            // Without a configured budget, raise the default to the size that the history already
            // has. The default only stops growth: shrinking a history takes an explicit setting.
            budget.max_bytes.fetch_max(found, Ordering::Relaxed);
        }
        if found > budget.max_bytes() {
            // Learn whose records the history's reserve keeps, before any are deleted.
            *reserve.claims.lock() = read_claims()?;
            let rescue = reserve.within(u64::MAX, Some(budget.max_bytes()));
            budget.enforce(&txn, &mut layout, &rescue)?;
        }
        tables::write_layout(&txn, layout)?;
        txn.commit()?;
        let bytes = budget.setup.dir.join(FILE).metadata()?.blocks() * BLOCK_BYTES;
        if bytes / COMPACT_ABOVE > budget.max_bytes() {
            tracing::info!(bytes, max_bytes = budget.max_bytes(), "compacting the history");
            db.compact(redb::CompactionMode::Balanced)?;
        }
        Ok(Some(budget))
    }

    pub(super) fn max_bytes(&self) -> u64 {
        self.max_bytes.load(Ordering::Relaxed)
    }

    /// The size of unwritten records that triggers a write. A batch is written before older records
    /// are deleted to make room, so it must be a small part of the budget.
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
        // Compute the default again, because the volume may have been enlarged.
        self.max_bytes.fetch_max(self.setup.wanted_bytes().unwrap_or(0), Ordering::Relaxed);
        if self.file_fits(0) {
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

    /// Whether the history can grow by `extra` bytes without losing anything.
    pub(super) fn has_room(
        &self,
        txn: &WriteTransaction,
        layout: &Layout,
        extra: u64,
    ) -> Result<bool, redb::Error> {
        Ok(self.file_fits(extra) || self.used_bytes(txn, layout)? + extra <= self.max_bytes())
    }

    /// Whether the file's length plus `extra` bytes is within the budget. That is the usual case,
    /// and the caller then need not measure the partitions, which reads all their pages.
    fn file_fits(&self, extra: u64) -> bool {
        self.setup.dir.join(FILE).metadata().is_ok_and(|it| it.len() + extra <= self.max_bytes())
    }

    fn used_bytes(&self, txn: &WriteTransaction, layout: &Layout) -> Result<u64, redb::Error> {
        Ok(self.records_bytes(txn, layout)? + table_bytes(&txn.open_table(tables::CHANGES)?)?)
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
        let rows = count_rows(&reserve)?;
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
        let rows = count_rows(&PartitionMut::open(txn, Shelf::Kept, partition)?)?;
        let mut measured = self.measured.lock();
        if let Some(size) = measured.get(&partition).filter(|size| size.rows == rows) {
            return Ok(size.bytes);
        }
        let bytes = partition_bytes(txn, partition)?;
        measured.insert(partition, Size { rows, bytes });
        Ok(bytes)
    }

    /// Deletes the oldest partition, or only about `excess` bytes of it if it is oversized. Raises
    /// `dropped_ms`, so that readers know which records are missing.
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
            // Add 1, because the millisecond `last_ms` has lost records too. The history is
            // complete only from the next one.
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
        // Delete blocks for only half of the excess, and then measure again. A block may occupy a
        // page of twice its length, so deleting more could free too much.
        let mut left = (bytes - max).div_ceil(2);
        while left > 0 && blocks.len()? > 1 {
            let dropped = blocks.pop_first()?.map_or(0, |(_, block)| block.value().len());
            left = left.saturating_sub(dropped as u64);
        }
        bytes = table_bytes(&blocks)?;
    }
    Ok(bytes)
}

/// The number of rows by which we notice that a partition's cached size is outdated. It includes
/// the rows of the index by name, because a partition also grows when that index is built for it
/// later.
fn count_rows(partition: &PartitionMut<'_>) -> Result<u64, redb::Error> {
    Ok(partition.records.len()? + partition.by_name.len()?)
}

fn partition_bytes(txn: &WriteTransaction, partition: u64) -> Result<u64, redb::Error> {
    tables_bytes(&PartitionMut::open(txn, Shelf::Kept, partition)?)
}

fn tables_bytes(partition: &PartitionMut<'_>) -> Result<u64, redb::Error> {
    Ok(table_bytes(&partition.records)?
        + table_bytes(&partition.by_resource)?
        + table_bytes(&partition.by_client)?
        + table_bytes(&partition.by_time)?
        + table_bytes(&partition.by_name)?)
}

pub(super) fn table_bytes(table: &impl ReadableTableMetadata) -> Result<u64, redb::Error> {
    let stats = table.stats()?;
    Ok(stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
}
