//! The snapshot file `state.redb`. It has two tables for snapshots, called *slots*, and one row
//! that says which of them is valid.
//!
//! A new snapshot is written to the other slot in many small transactions, and becomes valid when
//! that row is changed. So a crash leaves either the old snapshot or the new one. The label S2
//! names this invariant in the parent module.

use super::FILE;
use super::data::{SnapshotData, SnapshotError, Totals};
use crate::codec::{self, DecodeError, SlotHead};
use crate::storage::backlog::Backlog;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::types::SnapshotMeta;
use leasehold_core::LockTable;
use parking_lot::Mutex;
use redb::{
    Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use std::time::Duration;

/// The two tables that can each hold a snapshot. Each maps a chunk's number to its bytes.
pub(super) const SLOTS: [TableDefinition<'_, u32, &[u8]>; 2] =
    [TableDefinition::new("slot0"), TableDefinition::new("slot1")];
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const ACTIVE: &str = "active";

/// How many chunks are written in one transaction, which makes about 4 MiB.
const PIECE_CHUNKS: usize = 16;
/// The longest pause between two transactions of a snapshot. The pauses leave disk time to the log.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Why a state file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateFileError {
    #[error("the snapshot could not be read")]
    Read(#[source] Box<redb::Error>),
    #[error("the snapshot header cannot be decoded")]
    Head(#[source] DecodeError),
    #[error("the snapshot header is corrupt: slot {0} is invalid")]
    NoSuchSlot(u8),
    #[error("the snapshot is damaged")]
    Snapshot(#[source] SnapshotError),
}

impl<E: Into<redb::Error>> From<E> for StateFileError {
    fn from(cause: E) -> Self {
        Self::Read(Box::new(cause.into()))
    }
}

/// Makes the tables of a new file.
pub(crate) fn create(db: &Database) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    for slot in SLOTS {
        txn.open_table(slot)?;
    }
    txn.open_table(META)?;
    Ok(txn.commit()?)
}

/// Reads the row that describes the valid snapshot and names its slot. `None` if there is no
/// snapshot.
pub(crate) fn head(db: &impl ReadableDatabase) -> Result<Option<SlotHead>, StateFileError> {
    let meta = db.begin_read()?.open_table(META)?;
    let Some(bytes) = meta.get(ACTIVE)? else { return Ok(None) };
    let head = codec::decode_slot(bytes.value()).map_err(StateFileError::Head)?;
    if usize::from(head.slot) >= SLOTS.len() {
        return Err(StateFileError::NoSuchSlot(head.slot));
    }
    Ok(Some(head))
}

/// Like [`load`], but first checks that this release can read the snapshot. `knows` is the highest
/// command version (format of log entries) that it supports. If the snapshot's version is higher,
/// returns that version as the inner error.
pub(crate) fn load_known(
    db: &impl ReadableDatabase,
    knows: u16,
) -> Result<Result<Option<(SlotHead, LockTable)>, u16>, StateFileError> {
    match head(db)? {
        Some(head) if head.command_version > knows => Ok(Err(head.command_version)),
        _ => load(db).map(Ok),
    }
}

/// Reads and verifies the whole valid snapshot.
pub(crate) fn load(
    db: &impl ReadableDatabase,
) -> Result<Option<(SlotHead, LockTable)>, StateFileError> {
    let Some(head) = head(db)? else { return Ok(None) };
    let table = data(db, &head)?.table().map_err(StateFileError::Snapshot)?;
    Ok(Some((head, table)))
}

fn data(db: &impl ReadableDatabase, head: &SlotHead) -> Result<SnapshotData, redb::Error> {
    let chunks = db.begin_read()?.open_table(SLOTS[usize::from(head.slot) % SLOTS.len()])?;
    let source = SlotChunks(chunks);
    let SlotHead { chunks, rows, bytes, digest, command_version, .. } = *head;
    Ok(SnapshotData::in_slot(source, Totals { chunks, rows, bytes, digest, command_version }))
}

/// A read transaction on one slot.
pub(super) struct SlotChunks(ReadOnlyTable<u32, &'static [u8]>);

impl SlotChunks {
    pub(super) fn get(&self, number: u32) -> Result<Option<Vec<u8>>, StorageFault> {
        let found = self.0.get(number);
        let found = found.map_err(|cause| StorageFault::new(FILE, "read", cause))?;
        Ok(found.map(|bytes| bytes.value().to_vec()))
    }
}

impl std::fmt::Debug for SlotChunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SlotChunks")
    }
}

#[derive(Debug)]
pub(crate) struct SlotStore {
    db: Database,
    active: Mutex<Option<SlotHead>>,
    /// Held while a snapshot is written, so that two snapshots never write to the inactive slot at
    /// once.
    writing: Mutex<()>,
    backlog: Backlog,
    fatal: Fatal,
}

impl SlotStore {
    pub(crate) fn new(db: Database, active: Option<SlotHead>, fatal: Fatal) -> Self {
        let backlog = Backlog::new(fatal.clone());
        Self { db, active: Mutex::new(active), writing: Mutex::new(()), backlog, fatal }
    }

    /// Sets the *backlog*, the queue of writes that wait in memory while the disk is full. A
    /// snapshot becomes valid only after the queued writes have reached the disk.
    ///
    /// This is required if the snapshot file or the history was opened through a backlog, because
    /// their commits may then be only in memory.
    pub(crate) fn with_backlog(self, backlog: Backlog) -> Self {
        Self { backlog, ..self }
    }

    pub(crate) fn active(&self) -> Option<SlotHead> {
        self.active.lock().clone()
    }

    /// The valid snapshot, if there is one.
    pub(super) fn current(&self) -> Result<Option<(SnapshotMeta, SnapshotData)>, StorageFault> {
        let Some(head) = self.active() else { return Ok(None) };
        let data = data(&self.db, &head).map_err(|cause| self.fatal.raise(FILE, "read", cause))?;
        Ok(Some((head.meta, data)))
    }

    /// Writes the chunks to the inactive slot, and then makes that slot the valid one. Does nothing
    /// if the valid snapshot is at least as new.
    ///
    /// `flush_history` runs after the chunks are durable, and before the slot becomes valid. After
    /// each transaction, the write pauses for as long as that took, up to `PAUSE_MAX`, to leave
    /// disk time to the log. On a full disk it waits for space.
    pub(super) fn write(
        &self,
        meta: SnapshotMeta,
        mut chunks: impl FnMut() -> Result<Option<Vec<u8>>, SnapshotError>,
        totals: impl FnOnce() -> Totals,
        flush_history: impl FnOnce() -> Result<(), StorageFault>,
    ) -> Result<(), StorageFault> {
        let _writing = self.writing.lock();
        let active = self.active();
        if active.as_ref().is_some_and(|head| head.meta.last_log_id >= meta.last_log_id) {
            return Ok(());
        }
        let slot = active.map_or(0, |head| 1 - head.slot.min(1));
        let written = self.write_chunks(slot, &mut chunks)?;
        flush_history()?;
        // On a full disk, the history's commit may still be queued in memory. It must be on the
        // disk before the snapshot becomes valid (S2).
        self.backlog.wait()?;
        let Totals { rows, bytes, digest, command_version, .. } = totals();
        self.flip(SlotHead { slot, meta, chunks: written, rows, bytes, digest, command_version })
    }

    fn write_chunks(
        &self,
        slot: u8,
        chunks: &mut impl FnMut() -> Result<Option<Vec<u8>>, SnapshotError>,
    ) -> Result<u32, StorageFault> {
        debug_assert!(
            self.active.lock().as_ref().is_none_or(|valid| valid.slot != slot),
            "S2: the slot of the valid snapshot is never overwritten"
        );
        let definition = SLOTS[usize::from(slot) % SLOTS.len()];
        self.transact(|txn| txn.delete_table(definition).map(|_| ()).map_err(Into::into))?;
        let mut number = 0;
        loop {
            let started = crate::runtime::now();
            let piece = std::iter::from_fn(|| chunks().transpose())
                .take(PIECE_CHUNKS)
                .collect::<Result<Vec<_>, _>>()
                .map_err(|cause| StorageFault::new(FILE, "install a snapshot", cause))?;
            if piece.is_empty() && number > 0 {
                return Ok(number);
            }
            let full = piece.len() == PIECE_CHUNKS;
            self.transact(|txn| {
                let mut table = txn.open_table(definition)?;
                for chunk in &piece {
                    table.insert(number, chunk.as_slice())?;
                    number += 1;
                }
                Ok(())
            })?;
            if !full {
                return Ok(number);
            }
            std::thread::sleep(crate::runtime::since(started).min(PAUSE_MAX));
        }
    }

    /// Makes the slot that `head` names the valid one, in a single durable transaction.
    fn flip(&self, head: SlotHead) -> Result<(), StorageFault> {
        debug_assert!(
            self.active().is_none_or(|valid| valid.meta.last_log_id < head.meta.last_log_id),
            "a snapshot is replaced only by a newer one"
        );
        let bytes = codec::encode_slot(&head);
        let flipped = self.transact(|txn| {
            // Quick repair makes this commit slower, but spares redb a slow scan of the whole file
            // after a crash. This commit is rare, so the cost is small.
            txn.set_quick_repair(true);
            txn.open_table(META)?.insert(ACTIVE, bytes.as_slice())?;
            Ok(())
        });
        flipped.inspect(|()| *self.active.lock() = Some(head))
    }

    fn transact(
        &self,
        change: impl FnOnce(&mut WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), StorageFault> {
        let run = || -> Result<(), redb::Error> {
            let mut txn = self.db.begin_write()?;
            txn.set_durability(Durability::Immediate)?;
            change(&mut txn)?;
            Ok(txn.commit()?)
        };
        run().map_err(|cause| self.fatal.raise(FILE, "write and sync", cause))?;
        self.backlog.wait()
    }
}
