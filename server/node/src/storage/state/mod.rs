//! The lock table in memory, and its snapshots in a file.
//!
//! Invariants:
//!
//! - **S1** Under the table's lock, the table and its applied log id are consistent.
//! - **S2** One durable row makes a slot valid, after its chunks and the history up to the same log
//!   entry are durable.
//! - **S3** Writing a snapshot holds no lock that applying or reading needs.
//! - **S4** A peer's snapshot is installed only after its history has arrived. The history becomes
//!   durable first; see `history::intake`.

mod build;
mod chunk;
mod data;
mod digests;
mod incoming;
mod machine;
pub(crate) mod slots;

#[cfg(test)]
mod handover_tests;
#[cfg(test)]
mod tests;

pub(crate) use build::{SnapshotBuilder, write_first};
pub(crate) use chunk::{Cutter, Joiner, import_rows};
pub(crate) use data::{SnapshotData, SnapshotError, Totals};
pub(crate) use incoming::Incoming;
pub(crate) use machine::StateMachine;

use crate::runtime::dates;
use crate::runtime::held;
use crate::types::{Batch, LogId, StoredMembership};
use digests::Digests;
use leasehold_core::{Applied, Catalog, LockTable};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;
use tokio::sync::watch;

pub(crate) type Snapshot = openraft::alias::SnapshotOf<crate::types::TypeConfig, SnapshotData>;

pub(crate) const FILE: &str = "state.redb";

/// Called for each applied batch, in log order, under the table's write lock. Its effects are
/// therefore atomic with the change, and it must be quick.
pub(crate) trait Sink: Send + Sync + 'static {
    /// The table `began` to apply the batch at that instant.
    fn applied(
        &self,
        index: u64,
        term: u64,
        batch: &Batch,
        applied: Applied,
        table: &LockTable,
        began: Instant,
    );
}

/// The applied state, shared between the state machine and readers.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: held::Lock<LockTable>,
    /// Changed only under the write lock of `table`.
    position: Mutex<Position>,
    pub(crate) digests: Arc<Digests>,
    /// The catalog of `table`. Changed only under its write lock.
    pub(crate) catalog: watch::Sender<Catalog>,
    /// The term of the last batch that this process has applied, or 0.
    pub(crate) stamped_term: AtomicU64,
}

/// The last applied entry and membership.
#[derive(Debug, Clone, Default)]
pub(crate) struct Position {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl Shared {
    pub(crate) fn new(table: LockTable, position: Position) -> Self {
        dates::publish(&table);
        let digests = Arc::default();
        let catalog = watch::Sender::new(table.catalog().clone());
        Self {
            table: held::Lock::new(table),
            position: Mutex::new(position),
            digests,
            catalog,
            stamped_term: AtomicU64::new(0),
        }
    }

    /// Passes on what readers need without the lock of `table`.
    fn publish(&self, table: &LockTable) {
        dates::publish(table);
        let published = self.catalog.borrow().version();
        if published != table.catalog().version() {
            self.catalog.send_replace(table.catalog().clone());
        }
    }

    /// Takes a digest every `every` entries.
    pub(crate) fn with_digests(self, every: u64) -> Self {
        Self { digests: Digests::every(every), ..self }
    }

    /// The last applied entry. Exact while the caller holds a lock of `table`.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.position.lock().last
    }

    /// The last applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.position.lock().membership.clone()
    }
}
