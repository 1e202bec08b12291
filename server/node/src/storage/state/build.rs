//! Builds a snapshot of the lock table and writes it to the snapshot file.
//!
//! It works on a *frozen* table, a copy-on-write copy that later entries do not change, and runs on
//! a blocking thread. So the node goes on applying entries meanwhile.

use super::chunk::Cutter;
use super::data::Totals;
use super::slots::SlotStore;
use super::{Position, SnapshotData};
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::history::History;
use crate::storage::state::Snapshot;
use crate::types::{SnapshotMeta, TypeConfig};
use leasehold_core::Frozen;
use openraft::storage::RaftSnapshotBuilder;
use redb::Database;
use std::io;
use std::sync::Arc;

/// The state at one log entry, ready to be written.
pub(crate) struct SnapshotBuilder {
    pub(super) frozen: Arc<Frozen>,
    pub(super) position: Position,
    pub(super) slots: Arc<SlotStore>,
    pub(super) history: History,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let frozen = Arc::clone(&self.frozen);
        let (slots, history) = (Arc::clone(&self.slots), self.history.clone());
        let meta = SnapshotMeta {
            last_log_id: self.position.last,
            last_membership: self.position.membership.clone(),
        };
        let building = crate::runtime::blocking(move || {
            // Flush the history before the snapshot becomes valid (invariant S2 of the parent
            // module). The log may be purged after that, and unwritten records could then not be
            // rebuilt after a crash.
            let upto = meta.last_log_id.map_or(0, |id| id.index);
            write(&frozen, meta, &slots, || history.flush(upto))?;
            slots.current()
        });
        let current =
            building.await.ok_or_else(crate::runtime::lost)?.map_err(|fault| fault.to_io())?;
        let (meta, snapshot) = current
            .ok_or_else(|| io::Error::other("the snapshot that was just written is missing"))?;
        Ok(Snapshot { meta, snapshot })
    }
}

/// Writes a table as the first snapshot of a file that has none. Blocks the calling thread.
pub(crate) fn write_first(
    db: Database,
    meta: SnapshotMeta,
    frozen: &Frozen,
) -> Result<(), StorageFault> {
    write(frozen, meta, &SlotStore::new(db, None, Fatal::new()), || Ok(()))
}

fn write(
    frozen: &Frozen,
    meta: SnapshotMeta,
    slots: &SlotStore,
    flush_history: impl FnOnce() -> Result<(), StorageFault>,
) -> Result<(), StorageFault> {
    let cutter = std::cell::RefCell::new(Cutter::new(frozen.rows()));
    let totals = || {
        let cutter = cutter.borrow();
        let (rows, bytes, digest) = (cutter.count, cutter.bytes, frozen.digest());
        // `SlotStore::write` counts the chunks itself, and ignores this 0.
        Totals { chunks: 0, rows, bytes, digest, command_version: frozen.command_version() }
    };
    slots.write(meta, || Ok(cutter.borrow_mut().next()), totals, flush_history)
}
