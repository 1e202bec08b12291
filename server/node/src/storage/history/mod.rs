//! The history: the records of ended grants, the *changes* of the lock table that clients can
//! watch, and the audit records. A thread of its own writes them to the file `history.redb`, so
//! that applying a log entry does not wait for that disk write.
//!
//! The ended grants are stored in *partitions*, groups of tables that are filled one after the
//! other, so that old records can be deleted a partition at a time. The *reserve* is an extra
//! partition that keeps some records of quiet domains and locks beyond the limits on count and
//! size.
//!
//! | file | holds |
//! | --- | --- |
//! | `generation`, `pending` | unwritten records, readable in memory |
//! | `writer`, `trim`, `budget` | the writer thread; retention by count and age; by size |
//! | `reserve`, `shares` | what outlasts the count and the size; whose records those are |
//! | `read`, `page`, `merge` | look-ups and pages of grants, over memory and file |
//! | `by_name` | the index for scopes, prefixes and outcomes |
//! | `names` | the search for a part of a name |
//! | `revisions`, `idle` | changes and audit records; which watchers a change wakes |
//! | `feed` | grants and audit records together, oldest first |
//! | `outgoing`, `intake` | sending and receiving the history that goes with a snapshot |
//! | `file`, `tables`, `insert` | write transactions; the layout; fast inserts |
//!
//! Records are written late and in large sorted batches, which keeps the cost of the indexes low. A
//! crash loses nothing by that, because a restart rebuilds the records from the log: the log keeps
//! every entry until a snapshot covers it, and a snapshot becomes valid only after
//! [`History::flush`].
//!
//! On a full disk, writes wait in memory (`storage::backlog`), and are not durable until there is
//! space.
//!
//! Each write also stores the log index up to which the file is complete. That index has meaning
//! only in the same cluster's log, so a restore starts a new file.
//!
//! Ended grants are indexed by token, resource, client, end time and name. Live grants are in the
//! lock table, so each grant is written only once, when it ends.
//!
//! Tokens rise with time, so a binary search finds the grants that were valid at a given time. Only
//! the leader knows of renewals, so the entry that ends a grant carries its last renewal. The
//! limits on count and age are replicated, but each node has its own budget in bytes. A node that
//! installs a peer's snapshot first fetches the history that it lacks.

mod budget;
mod by_name;
mod feed;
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
mod by_name_tests;
#[cfg(test)]
mod feed_tests;
#[cfg(test)]
mod reserve_tests;
#[cfg(test)]
mod revisions_tests;
#[cfg(test)]
mod tests;

pub(crate) use budget::BudgetSetup;
pub use feed::FeedCursor;
pub(crate) use feed::{Place, Record, Stretch};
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

/// A placeholder time for [`History::mark_lost_until`]. It says that grants may be missing up to
/// the moment at which the restored node first leads. [`History::begin`] replaces it then.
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
    /// How many records of ended grants the file keeps, until [`History::keep_at_most`] sets
    /// another limit.
    pub(crate) keep: u64,
    /// How many changes the file keeps for watchers.
    pub(crate) keep_changes: u64,
    /// How many audit records the file keeps.
    pub(crate) keep_audits: u64,
    /// The limit on the file's size. `None` lets the file take any size.
    pub(crate) budget: Option<BudgetSetup>,
    pub(crate) find_readers: FindReaders,
}

impl HistorySetup {
    /// A setup without limits: nothing is trimmed, and applying never waits for the writer.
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

/// A shared handle to the history. Dropping the last clone stops the writer thread.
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

    /// Starts the writer on a checked file that may exceed its budget, and trims the file if it
    /// does.
    ///
    /// `read_claims` tells who has a share of the history's reserve. It is slow, so it is called
    /// only if the file must be trimmed.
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

    /// Waits until the number of unwritten records is below its limit.
    ///
    /// Call this before locking the table. A slow disk then stalls applying, but not the readers of
    /// the table.
    pub(crate) async fn room(&self) {
        self.core.pending.room().await;
    }

    /// Queues for writing what the log entry at index `applied` adds to the history. An entry that
    /// the history already has, as in a replay after a restart, adds nothing.
    pub(crate) fn push(&self, effects: Effects, applied: u64) {
        self.core.pending.push(effects, applied);
    }

    /// Adds the events of the log entry at `index` to the history. If one of them orders a trim by
    /// age, that takes effect first.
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

    /// Registers a watcher that has read up to revision `at`, so that it can sleep until a change
    /// matches `filter`. Returns `None` if there are newer changes, which the watcher must read
    /// first.
    pub(crate) fn idle(&self, filter: &WatchFilter, at: u64) -> Option<Idle> {
        self.core.pending.idle.add(filter, at)
    }

    /// Wakes all subscribers and watchers, because the state has jumped to revision `newest`, as it
    /// does when a snapshot is installed.
    pub(crate) fn wake(&self, newest: u64) {
        self.core.pending.wake(newest);
    }

    /// The log index up to which the history survives a crash.
    pub(crate) fn durable_index(&self) -> u64 {
        self.core.pending.durable()
    }

    /// Waits until the history of all log entries up to index `upto` is written and synced. Entries
    /// that have not been pushed yet are not waited for. Blocks the calling thread.
    pub(crate) fn flush(&self, upto: u64) -> Result<(), StorageFault> {
        self.core.pending.flush(upto)
    }

    /// The time since which the history is complete: every grant that ended after it is on record.
    pub(crate) fn complete_since_ms(&self) -> u64 {
        self.view().dropped_ms.max(self.core.pending.before_ms())
    }

    /// Whether records are missing that the age limit alone would have kept, because another limit
    /// has deleted them or they were lost.
    pub(crate) fn lacks_young_records(&self) -> bool {
        self.view().dropped_ms > self.core.pending.before_ms()
    }

    /// The size limit of the history in bytes, or `None` if it has none.
    pub(crate) fn max_bytes(&self) -> Option<u64> {
        self.core.file.budget.as_ref().map(budget::Budget::max_bytes)
    }

    /// When this process last dropped ended grants to stay within the budget.
    pub(crate) fn dropped_early_at(&self) -> Option<Instant> {
        self.core.file.budget.as_ref()?.dropped_at()
    }

    /// Records that grants which ended up to the time `ms` may be missing from the history. Blocks
    /// the calling thread.
    pub(crate) fn mark_lost_until(&self, ms: u64) -> Result<(), StorageFault> {
        self.core.file.transact(|_, books| {
            books.layout.dropped_ms = books.layout.dropped_ms.max(ms);
            Ok(())
        })
    }

    /// Lowers the history's applied index to `upto`, after the cluster has lost its log entries
    /// beyond that index for good. Blocks the calling thread.
    ///
    /// New entries will reuse those indexes. Without this, the history would take them for a replay
    /// and ignore them. The records that the lost entries have added are kept.
    pub(crate) fn rewind(&self, upto: u64) -> Result<(), StorageFault> {
        self.flush(u64::MAX)?;
        self.core.pending.rewind(upto);
        self.core.file.transact(|_, books| {
            books.layout.applied = books.layout.applied.min(upto);
            Ok(())
        })
    }

    /// Replaces the placeholder [`UNTIL_FIRST_LEADER`] with the time `ms`, when a restored node
    /// first leads. Does nothing if the placeholder is not set. Blocks the calling thread.
    ///
    /// The old cluster may have granted locks until now, so the history is complete only from now
    /// on.
    pub(crate) fn begin(&self, ms: u64) -> Result<(), StorageFault> {
        if self.view().dropped_ms != UNTIL_FIRST_LEADER {
            return Ok(());
        }
        self.core.file.transact(|_, books| {
            books.layout.dropped_ms = ms;
            Ok(())
        })
    }

    /// Sets the limit on the number of records to `count`. The oldest are deleted about a sixteenth
    /// of the limit at a time.
    ///
    /// `index` is the log index of the state that has this limit, and the call is ignored if that
    /// state is outdated. The history is ahead of the state while a snapshot is installed, and
    /// after a crash. An old, lower limit would then delete records that the current limit keeps.
    pub(crate) fn keep_at_most(&self, count: u64, index: u64) {
        self.core.pending.set_retention(|retention| {
            if index >= retention.keep_index {
                retention.keep = count;
                retention.keep_index = index;
            }
        });
    }

    /// Makes the next write enforce the old record limit `count` once more, although the entry at
    /// `index` raises it.
    ///
    /// Limits are enforced only when a batch is written. A node that catches up may apply both the
    /// lowering and the raising of the limit between two writes, and would otherwise keep records
    /// that the other nodes have deleted.
    pub(crate) fn finish_limit(&self, count: u64, index: u64) {
        self.core.pending.keep_once(count, index);
    }

    /// Takes from `table` the domains and bindings that have a share of the history's reserve. The
    /// new shares apply from the next trim on.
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

    /// For each binding, when this process last deleted the newest record of a lock that the
    /// binding covers. Its policy can no longer see that lock's previous grant.
    pub(crate) fn previous_dropped_at(&self) -> BTreeMap<String, Instant> {
        self.core.file.reserve.losses.lock().clone()
    }

    /// While `put_off` is set, the history is written only for a flush or a full batch, and not
    /// after a delay. On a full disk, fewer writes then pile up in memory.
    pub(crate) fn put_off_writes(&self, put_off: bool) {
        self.core.pending.set_put_off(put_off);
    }

    /// Tells the writer whether the disk has enough space to build the index by name for partitions
    /// that an older release has written. The writer builds no such index before the first call.
    pub(crate) fn allow_indexing(&self, has_space: bool) {
        self.core.pending.set_may_index(has_space);
    }

    /// Hides, and later deletes, the grants that ended before the time `ms`. End times come from
    /// the clocks of the leaders that proposed the entries.
    pub(crate) fn trim_before(&self, ms: u64) {
        self.core.pending.set_retention(|retention| {
            retention.before_ms = retention.before_ms.max(ms);
        });
    }

    /// Writes the pending records and stops the writer. Blocks the calling thread.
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
            // If the writer has panicked, its `Sentinel` has already reported that as a fault.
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
