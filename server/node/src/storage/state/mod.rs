//! The lock table in memory, and its snapshots in a file.
//!
//! Invariants:
//!
//! - **S1** Whoever holds the table's lock sees a table and an applied log id that belong together.
//! - **S2** A snapshot is written into the unused one of two slots, and becomes valid by the commit
//!   of a single row. Before that, its chunks and the history up to its last entry are durable. So
//!   a crash leaves either the old snapshot or the new one, each with its history.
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

/// Receives the result of each applied batch, in log order.
///
/// It is called under the table's write lock, so no reader sees the changed table before the sink
/// has handled the change. For the same reason, it must be quick.
pub(crate) trait Sink: Send + Sync + 'static {
    /// Handles the batch at log position `index` and `term`. `applied` has its outcomes and events,
    /// `table` is the state after it, and `began` is when applying it started.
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
    /// The last applied entry and membership. They change only under the write lock of `table`
    /// (S1).
    position: Mutex<Position>,
    pub(crate) digests: Arc<Digests>,
    /// A copy of the catalog (the stored policies, bindings and credentials) in `table`. Readers
    /// can get and watch it without locking the table. It changes only under the table's write
    /// lock.
    pub(crate) catalog: watch::Sender<Catalog>,
    /// The term of the last batch of commands that this process has applied, or 0. Blank and
    /// membership entries do not count, because they do not set the table's time stamp.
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

    /// Publishes the catalog and the calendar of `table`, for readers that do not lock the table.
    /// The calendar converts the time stamps of records into wall-clock dates.
    fn publish(&self, table: &LockTable) {
        dates::publish(table);
        let published = self.catalog.borrow().version();
        if published != table.catalog().version() {
            self.catalog.send_replace(table.catalog().clone());
        }
    }

    /// Makes the node compute a digest of the state every `every` log entries, for comparison with
    /// its peers.
    pub(crate) fn with_digests(self, every: u64) -> Self {
        Self { digests: Digests::every(every), ..self }
    }

    /// The id of the last applied entry. It matches the table only while the caller holds a lock of
    /// `table`.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.position.lock().last
    }

    /// The last applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.position.lock().membership.clone()
    }
}
