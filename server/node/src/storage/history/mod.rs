//! Ended grants, changes and audit records, written to their own file off the hot path.
//!
//! | file | holds |
//! | --- | --- |
//! | `generation`, `pending` | unwritten records, readable in memory |
//! | `writer`, `trim`, `budget` | the writer thread; retention by count and age; by size |
//! | `reserve`, `shares` | what outlasts the count and the size; whose records those are |
//! | `read`, `page`, `merge` | look-ups and pages of grants, over memory and file |
//! | `names` | the search for a part of a name |
//! | `revisions`, `idle` | changes and audit records; which watchers a change wakes |
//! | `outgoing`, `intake` | sending and receiving the history that goes with a snapshot |
//! | `file`, `tables`, `insert` | write transactions; the layout; fast inserts |
//!
//! Writing late loses nothing: the log keeps every entry until a snapshot covers it, and a snapshot
//! becomes valid only after [`History::flush`]. Large sorted batches make four indexes affordable.
//!
//! On a full disk, a write is durable only once it has left `storage::backlog`.
//!
//! Each write also stores the log index up to which the file is complete. That index has meaning
//! only in the same cluster's log, so a restore starts a new file.
//!
//! Ended grants are indexed by token, resource and client. Live grants are in the state, so a grant
//! costs one row. Tokens rise with time, so a binary search finds the grants of an instant. Only the
//! leader knows of renewals, so the entry that ends a grant carries its last one. Retention by count
//! and age is replicated, but the budget in bytes is each node's own. A node that installs a peer's
//! snapshot first fetches the history that it lacks.

mod budget;
mod file;
mod generation;
mod idle;
mod insert;
mod intake;
mod merge;
mod names;
mod outgoing;
mod page;
mod pending;
mod read;
mod reserve;
mod revisions;
mod shares;
pub(crate) mod tables;
mod trim;
mod writer;

#[cfg(test)]
mod reserve_tests;
#[cfg(test)]
mod revisions_tests;
#[cfg(test)]
mod tests;

pub(crate) use budget::BudgetSetup;
pub(crate) use idle::Idle;
pub(crate) use intake::{Intake, IntakeError};
pub(crate) use names::NameSearch;
pub(crate) use outgoing::{Outgoing, Parcel, Reach};
pub(crate) use page::{Cursor, Filter, Narrow};
pub(crate) use revisions::{Audited, Next};
pub(crate) use shares::Claims;

use crate::change::{Change, WatchFilter};
use crate::previous_reader::{FindReaders, PreviousReader};
use crate::storage::fatal::{Fatal, StorageFault};
use file::HistoryFile;
use leasehold_core::outcome::{Event, EventKind, GrantRecord};
use leasehold_core::{Catalog, LockTable};
use parking_lot::Mutex;
use pending::Pending;
use redb::Database;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tables::View;
use tokio::sync::watch;

pub(crate) const FILE: &str = "history.redb";

/// For [`History::mark_lost_until`]: until the restored node first leads.
pub(crate) const UNTIL_FIRST_LEADER: u64 = u64::MAX;

#[derive(Clone)]
pub(crate) struct HistorySetup {
    pub(crate) fatal: Fatal,
    /// Applying waits when this many records and changes are unwritten.
    pub(crate) pending_max: usize,
    /// This many unwritten records trigger a write.
    pub(crate) batch: usize,
    /// The longest delay before a record is written.
    pub(crate) settle: Duration,
    /// Records kept in the file.
    pub(crate) keep: u64,
    /// Changes kept in the file, for watchers.
    pub(crate) keep_changes: u64,
    /// Audit records kept in the file.
    pub(crate) keep_audits: u64,
    /// `None` lets the file take any size.
    pub(crate) budget: Option<BudgetSetup>,
    pub(crate) find_readers: FindReaders,
}

impl HistorySetup {
    /// Trims nothing and never makes a push wait.
    pub(crate) fn unbounded() -> Self {
        Self {
            fatal: Fatal::new(),
            pending_max: usize::MAX,
            batch: 32_768,
            settle: Duration::from_secs(5),
            keep: u64::MAX,
            keep_changes: u64::MAX,
            keep_audits: u64::MAX,
            budget: None,
            find_readers: |_| Vec::new(),
        }
    }
}

/// What one log entry adds to the history.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) records: Vec<Arc<GrantRecord>>,
    pub(crate) changes: Arc<[Change]>,
    pub(crate) audits: Vec<Audited>,
}

impl Effects {
    pub(crate) fn of(events: &[Event]) -> Self {
        let (mut records, mut audits) = (Vec::new(), Vec::new());
        for event in events {
            match &event.kind {
                EventKind::Ended(record) => records.push(Arc::clone(record)),
                EventKind::Audited(record) => audits.push(Audited {
                    revision: event.revision.0,
                    at_ms: event.at_ms,
                    record: Arc::clone(record),
                }),
                _ => {}
            }
        }
        Self { records, changes: events.iter().map(Change::of).collect(), audits }
    }
}

/// A shared handle. Dropping the last clone stops the writer.
#[derive(Clone, Debug)]
pub(crate) struct History {
    core: Arc<Core>,
}

struct Core {
    file: Arc<HistoryFile>,
    pending: Arc<Pending>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl History {
    /// Starts the writer on a file that was opened and checked.
    pub(crate) fn start(db: Database, setup: HistorySetup) -> Result<Self, StorageFault> {
        Self::start_with_claims(db, setup, || Ok(Claims::default()))
    }

    /// The same for a file that may exceed its budget. Only then are the claims read.
    pub(crate) fn start_with_claims(
        db: Database,
        setup: HistorySetup,
        read_claims: impl FnOnce() -> io::Result<Claims>,
    ) -> Result<Self, StorageFault> {
        let file = HistoryFile::open(db, setup.clone(), read_claims)
            .map_err(|cause| StorageFault::new(FILE, "start", cause))?;
        let (pending, file) = (Arc::new(Pending::new(file.books().layout, &setup)), Arc::new(file));
        let (source, target) = (Arc::clone(&pending), Arc::clone(&file));
        let thread = std::thread::Builder::new()
            .name("history-writer".into())
            .spawn(move || writer::run(&source, &target, setup.fatal))
            .map_err(|cause| StorageFault::new(FILE, "start", cause))?;
        Ok(Self { core: Arc::new(Core { file, pending, writer: Mutex::new(Some(thread)) }) })
    }

    /// Waits for room in memory. Call it before locking the table, so that a slow disk stalls
    /// applying but not readers.
    pub(crate) async fn room(&self) {
        self.core.pending.room().await;
    }

    /// Adds the effects of the entry at index `applied`. A replayed entry adds nothing.
    pub(crate) fn push(&self, effects: Effects, applied: u64) {
        self.core.pending.push(effects, applied);
    }

    /// Pushes the events of the log entry at `index`, after any trim that they order.
    pub(crate) fn record(&self, events: &[Event], index: u64) {
        for event in events {
            if let EventKind::HistoryTrimmed { before_ms } = &event.kind {
                self.trim_before(*before_ms);
            }
        }
        self.push(Effects::of(events), index);
    }

    /// Subscribes to the newest revision.
    pub(crate) fn follow(&self) -> watch::Receiver<u64> {
        self.core.pending.follow()
    }

    /// Lets a watcher sleep until a change matches its filter; `None` if it has changes after `at`
    /// to read first.
    pub(crate) fn idle(&self, filter: &WatchFilter, at: u64) -> Option<Idle> {
        self.core.pending.idle.add(filter, at)
    }

    /// Wakes all subscribers and watchers: the state has reached this revision.
    pub(crate) fn wake(&self, newest: u64) {
        self.core.pending.wake(newest);
    }

    /// The log index up to which the history survives a crash.
    pub(crate) fn durable_index(&self) -> u64 {
        self.core.pending.durable()
    }

    /// Makes all pushed entries up to `upto` durable. Blocks.
    pub(crate) fn flush(&self, upto: u64) -> Result<(), StorageFault> {
        self.core.pending.flush(upto)
    }

    /// Every grant that ended at or after this instant is on record.
    pub(crate) fn complete_since_ms(&self) -> u64 {
        self.view().dropped_ms.max(self.core.pending.before_ms())
    }

    /// Whether grants are missing that had not reached the age limit.
    pub(crate) fn lacks_young_records(&self) -> bool {
        self.view().dropped_ms > self.core.pending.before_ms()
    }

    /// The budget in force.
    pub(crate) fn max_bytes(&self) -> Option<u64> {
        self.core.file.budget.as_ref().map(budget::Budget::max_bytes)
    }

    /// When this process last dropped ended grants to stay within the budget.
    pub(crate) fn dropped_early_at(&self) -> Option<Instant> {
        self.core.file.budget.as_ref()?.dropped_at()
    }

    /// Records that grants which ended up to this instant may be missing. Blocks.
    pub(crate) fn mark_lost_until(&self, ms: u64) -> Result<(), StorageFault> {
        self.core.file.transact(|_, books| {
            books.layout.dropped_ms = books.layout.dropped_ms.max(ms);
            Ok(())
        })
    }

    /// The log has lost its entries after `upto` for good, and others will take their indexes. What
    /// the lost ones have recorded stays. Blocks.
    pub(crate) fn rewind(&self, upto: u64) -> Result<(), StorageFault> {
        self.flush(u64::MAX)?;
        self.core.pending.rewind(upto);
        self.core.file.transact(|_, books| {
            books.layout.applied = books.layout.applied.min(upto);
            Ok(())
        })
    }

    /// Replaces [`UNTIL_FIRST_LEADER`] with this instant: the old cluster may have run until now.
    /// Does nothing otherwise. Blocks.
    pub(crate) fn begin(&self, ms: u64) -> Result<(), StorageFault> {
        if self.view().dropped_ms != UNTIL_FIRST_LEADER {
            return Ok(());
        }
        self.core.file.transact(|_, books| {
            books.layout.dropped_ms = ms;
            Ok(())
        })
    }

    /// Retains this many records. The oldest are dropped about a sixteenth at a time.
    ///
    /// `index` is that of the state which has this limit. The history is ahead of the state while
    /// a snapshot is installed and after a crash, and an outdated limit must not trim it then.
    pub(crate) fn keep_at_most(&self, count: u64, index: u64) {
        self.core.pending.set_retention(|retention| {
            if index >= retention.keep_index {
                retention.keep = count;
                retention.keep_index = index;
            }
        });
    }

    /// The entry at `index` raises the limit from `count`. A node that catches up passes the lower
    /// limit between two writes, and would keep what the others have deleted.
    pub(crate) fn finish_limit(&self, count: u64, index: u64) {
        self.core.pending.keep_once(count, index);
    }

    /// Shares the reserve among the domains and bindings of this state, from the next trim on.
    pub(crate) fn follow_claims(&self, table: &LockTable) {
        *self.core.file.reserve.claims.lock() = Claims::of(table);
    }

    /// Replaces [`HistorySetup::find_readers`].
    pub(crate) fn find_readers_with(
        &self,
        find: impl Fn(&Catalog) -> Vec<PreviousReader> + Send + Sync + 'static,
    ) {
        *self.core.file.reserve.finder.lock() = Arc::new(find);
    }

    /// By binding, when this process last dropped the newest record of one of its locks.
    pub(crate) fn previous_dropped_at(&self) -> BTreeMap<String, Instant> {
        self.core.file.reserve.losses.lock().clone()
    }

    /// Writes only for a flush or a full batch, which keeps the backlog of a full disk small.
    pub(crate) fn put_off_writes(&self, put_off: bool) {
        self.core.pending.set_put_off(put_off);
    }

    /// Drops grants that ended before this instant, by the proposers' wall clocks.
    pub(crate) fn trim_before(&self, ms: u64) {
        self.core.pending.set_retention(|retention| {
            retention.before_ms = retention.before_ms.max(ms);
        });
    }

    /// Writes the pending records and stops the writer. Blocks.
    pub(crate) fn close(&self) -> Result<(), StorageFault> {
        self.core.stop();
        self.core.pending.fault().map_or(Ok(()), Err)
    }

    fn view(&self) -> Arc<View> {
        self.core.file.view()
    }
}

impl Core {
    fn stop(&self) {
        self.pending.close();
        if let Some(thread) = self.writer.lock().take() {
            // A panic of the writer was reported by its sentinel.
            let _ = thread.join();
        }
    }
}

impl Drop for Core {
    fn drop(&mut self) {
        self.stop();
    }
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History").field("durable", &self.pending.durable()).finish_non_exhaustive()
    }
}
