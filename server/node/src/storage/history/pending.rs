//! The queue between the state machine and the thread that writes the history file.
//!
//! Applying a log entry pushes its ended grants, changes and audit records here, where readers can
//! already find them. The writer takes everything that is queued as one `Job`. It does so when a
//! batch is full, when the oldest record has waited for the delay `settle`, or when somebody asks
//! for a flush. If the writer falls too far behind, applying waits in `room`.

use super::generation::Generation;
use super::idle::IdleWatchers;
use super::revisions::{Audited, Tail};
use super::tables::Layout;
use super::{Effects, FILE, HistorySetup};
use crate::change::Change;
use crate::storage::fatal::StorageFault;
use leasehold_core::outcome::GrantRecord;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// The limits on ended grants: at most `keep` records, and none that ended before `before_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Retention {
    pub(super) keep: u64,
    /// The log index as of which `keep` is valid. A limit from an earlier state is outdated, and is
    /// ignored.
    pub(super) keep_index: u64,
    pub(super) before_ms: u64,
}

#[derive(Default)]
pub(super) struct Pending {
    state: Mutex<Unwritten>,
    /// Wakes the writer.
    work: Condvar,
    /// Wakes callers of `flush`.
    settled: Condvar,
    /// Wakes callers of `room`.
    room: Notify,
    /// The log index up to which the file is complete.
    durable: AtomicU64,
    /// A copy of `retention.before_ms` that can be read without the lock, because every read of the
    /// history needs it.
    before_ms: AtomicU64,
    /// The newest changes, for watchers. They have a lock of their own, so that watchers do not
    /// delay applying by holding `state`.
    tail: Mutex<Tail>,
    /// Publishes the revision (sequence number) of the newest change to the watchers.
    newest: watch::Sender<u64>,
    pub(super) idle: IdleWatchers,
    len: AtomicUsize,
    max: usize,
    batch: usize,
    settle: Duration,
    /// While this is set, records are not written just because they have waited for `settle`. A
    /// full batch or a flush still triggers a write. It is set while the disk is full, when writes
    /// only pile up in memory.
    put_off: AtomicBool,
}

#[derive(Default)]
struct Unwritten {
    current: Generation,
    /// The records that the writer is writing now. They stay readable here until they are in the
    /// file.
    writing: Option<Arc<Generation>>,
    /// Since when something has waited to be written. The delay `settle` counts from here.
    since: Option<Instant>,
    applied: u64,
    changes: Vec<Arc<[Change]>>,
    changes_len: usize,
    /// An estimate of how many bytes the records in `current` will take in the file.
    bytes: u64,
    /// A write is triggered when `bytes` exceeds this. `None` if the history has no size limit.
    batch_bytes: Option<u64>,
    audits: Vec<Audited>,
    flush: bool,
    may_index: bool,
    closed: bool,
    retention: Retention,
    /// A record limit for the next write only, set when the limit has been raised. It is the old
    /// limit plus the number of records added since the raise, so it deletes just what the old
    /// limit would have deleted.
    keep_once: Option<u64>,
    fault: Option<StorageFault>,
}

/// One batch for the writer.
pub(super) struct Job {
    pub(super) generation: Arc<Generation>,
    pub(super) changes: Vec<Arc<[Change]>>,
    pub(super) audits: Vec<Audited>,
    pub(super) applied: u64,
    pub(super) retention: Retention,
    /// Whether the history is closing, so that the writer stops after this batch.
    pub(super) last: bool,
    /// Whether the writer may also build the index by name for a partition that lacks it. This is
    /// false while the disk is short of space, which the index would make worse, and during a
    /// shutdown, which it would delay.
    pub(super) may_index: bool,
}

impl Pending {
    pub(super) fn new(layout: Layout, setup: &HistorySetup) -> Self {
        let Layout { applied, before_ms, .. } = layout;
        let retention = Retention { keep: setup.keep, keep_index: applied, before_ms };
        Self {
            state: Mutex::new(Unwritten { applied, retention, ..Unwritten::default() }),
            durable: AtomicU64::new(applied),
            before_ms: AtomicU64::new(before_ms),
            max: setup.pending_max,
            batch: setup.batch,
            settle: setup.settle,
            ..Self::default()
        }
    }

    pub(super) async fn room(&self) {
        loop {
            // Subscribe before the check, so that no wake-up is lost.
            let freed = self.room.notified();
            if self.len.load(Ordering::Acquire) < self.max || self.fault().is_some() {
                return;
            }
            freed.await;
        }
    }

    pub(super) fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    pub(super) fn follow(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    pub(super) fn push(&self, effects: Effects, applied: u64) {
        let mut state = self.state.lock();
        // An entry that is replayed after a restart is in the history already. But watchers follow
        // the state, so they must still be woken. Index 0 is always skipped here, which loses
        // nothing, because that entry is the first membership.
        if applied <= state.applied {
            drop(state);
            self.announce(&effects.changes);
            return;
        }
        state.applied = applied;
        let Effects { records, changes, audits } = effects;
        let count = records.len() + changes.len();
        if count == 0 {
            return;
        }
        self.tail.lock().push(&changes, &audits);
        records.iter().for_each(|record| state.current.push(record));
        state.keep_once = state.keep_once.map(|keep| keep.saturating_add(records.len() as u64));
        state.bytes += records.iter().map(|record| estimate_bytes(record)).sum::<u64>();
        state.changes_len += changes.len();
        state.changes.push(Arc::clone(&changes));
        state.audits.extend(audits);
        state.since.get_or_insert_with(crate::runtime::now);
        let full = state.is_full(self.batch);
        drop(state);
        self.len.fetch_add(count, Ordering::AcqRel);
        if full {
            self.work.notify_one();
        }
        self.announce(&changes);
    }

    fn announce(&self, changes: &[Change]) {
        if let Some(last) = changes.last() {
            self.idle.announce(changes);
            self.newest.send_replace(last.revision);
        }
    }

    pub(super) fn wake(&self, newest: u64) {
        self.idle.jump(newest);
        self.newest.send_replace(newest);
    }

    /// Moves the applied and the durable index forward to an installed snapshot, whose history is
    /// already in the file.
    pub(super) fn jump(&self, applied: u64, before_ms: u64) {
        {
            let mut state = self.state.lock();
            state.applied = state.applied.max(applied);
            self.durable.fetch_max(applied, Ordering::AcqRel);
            // Drop the changes in memory, which end before the snapshot. A watcher that has read
            // them all would otherwise seem up to date, and would not read the newer ones from the
            // file.
            *self.tail.lock() = Tail::default();
        }
        self.set_retention(|retention| retention.before_ms = retention.before_ms.max(before_ms));
    }

    /// Lowers the applied index to `applied`, so that `push` treats later indexes as new entries
    /// and not as a replay.
    pub(super) fn rewind(&self, applied: u64) {
        let mut state = self.state.lock();
        state.applied = state.applied.min(applied);
        state.retention.keep_index = state.retention.keep_index.min(applied);
        self.durable.fetch_min(applied, Ordering::AcqRel);
    }

    pub(super) fn retention(&self) -> Retention {
        self.state.lock().retention
    }

    pub(super) fn set_retention(&self, change: impl FnOnce(&mut Retention)) {
        let mut state = self.state.lock();
        let before = state.retention;
        change(&mut state.retention);
        self.before_ms.store(state.retention.before_ms, Ordering::Release);
        if state.retention.keep != before.keep || state.retention.before_ms != before.before_ms {
            // The limits are enforced only during a write, so schedule one even if no record
            // arrives.
            state.since.get_or_insert_with(crate::runtime::now);
        }
    }

    pub(super) fn keep_once(&self, count: u64, index: u64) {
        let mut state = self.state.lock();
        // Ignore an entry that is replayed after a restart: the file already reflects the old
        // limit.
        if index > state.applied {
            state.keep_once = Some(state.keep_once.map_or(count, |earlier| earlier.min(count)));
            state.since.get_or_insert_with(crate::runtime::now);
        }
    }

    pub(super) fn set_batch_bytes(&self, bytes: u64) {
        self.state.lock().batch_bytes = Some(bytes);
    }

    pub(super) fn set_put_off(&self, put_off: bool) {
        self.put_off.store(put_off, Ordering::Relaxed);
    }

    pub(super) fn set_may_index(&self, may_index: bool) {
        self.state.lock().may_index = may_index;
    }

    /// Makes the writer's next job due at once, even if nothing is queued. The writer uses this to
    /// go on building the indexes of old partitions.
    pub(super) fn write_again(&self) {
        self.state.lock().flush = true;
    }

    fn write_delay(&self) -> Duration {
        if self.put_off.load(Ordering::Relaxed) { Duration::MAX } else { self.settle }
    }

    pub(super) fn before_ms(&self) -> u64 {
        self.before_ms.load(Ordering::Acquire)
    }

    pub(super) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    pub(super) fn flush(&self, upto: u64) -> Result<(), StorageFault> {
        let mut state = self.state.lock();
        let upto = upto.min(state.applied);
        while self.durable() < upto {
            if let Some(fault) = &state.fault {
                return Err(fault.clone());
            }
            if state.closed {
                return Err(StorageFault::new(
                    FILE,
                    "flush",
                    "the lock history database is closed",
                ));
            }
            state.flush = true;
            self.work.notify_one();
            self.settled.wait(&mut state);
        }
        Ok(())
    }

    /// Blocks until a write or a trim is due, and returns everything unwritten as one job for the
    /// writer.
    pub(super) fn next(&self) -> Job {
        let mut state = self.state.lock();
        while !state.is_due(self.batch, self.write_delay()) {
            let left = time_left(self.settle, state.since, crate::runtime::now());
            self.work.wait_for(&mut state, left.max(Duration::from_millis(1)));
        }
        let generation = Arc::new(std::mem::take(&mut state.current));
        state.writing = Some(Arc::clone(&generation));
        state.since = None;
        state.flush = false;
        state.changes_len = 0;
        state.bytes = 0;
        let keep = state.retention.keep.min(state.keep_once.take().unwrap_or(u64::MAX));
        Job {
            generation,
            changes: std::mem::take(&mut state.changes),
            audits: std::mem::take(&mut state.audits),
            applied: state.applied,
            retention: Retention { keep, ..state.retention },
            last: state.closed,
            may_index: state.may_index && !state.closed && !self.put_off.load(Ordering::Relaxed),
        }
    }

    pub(super) fn done(&self, job: &Job) {
        let written = {
            let mut state = self.state.lock();
            self.durable.fetch_max(job.applied, Ordering::AcqRel);
            state.writing.take()
        };
        let last = job.changes.iter().rev().find_map(|batch| batch.last());
        if let Some(last) = last {
            self.tail.lock().mark_written(last.revision, self.batch);
        }
        let changes: usize = job.changes.iter().map(|batch| batch.len()).sum();
        self.len.fetch_sub(job.generation.records().len() + changes, Ordering::AcqRel);
        self.settled.notify_all();
        self.room.notify_waiters();
        // Free the records outside the lock: there may be thousands.
        drop(written);
    }

    pub(super) fn fail(&self, fault: &StorageFault) {
        self.state.lock().fault = Some(fault.clone());
        self.settled.notify_all();
        self.room.notify_waiters();
    }

    pub(super) fn fault(&self) -> Option<StorageFault> {
        self.state.lock().fault.clone()
    }

    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.work.notify_one();
    }

    /// Runs `look` on the unwritten records: first on the newest, under the lock, and then on those
    /// that are being written, if any. Returns both results in that order.
    pub(super) fn read<T>(&self, look: impl Fn(&Generation) -> T) -> (T, Option<T>) {
        let state = self.state.lock();
        let writing = state.writing.clone();
        let newer = look(&state.current);
        drop(state);
        (newer, writing.map(|older| look(&older)))
    }
}

pub(super) fn estimate_bytes(record: &GrantRecord) -> u64 {
    /// An allowance for a record's short fields and for its rows in the indexes.
    const FIXED_BYTES: usize = 256;
    let metadata = record.grant.metadata.iter().chain(&record.lease_metadata);
    let pairs = metadata.flat_map(|pairs| pairs.iter());
    let notes: usize = pairs.map(|(key, value)| key.len() + value.len()).sum();
    // The name is stored in the record and in the index by name.
    (FIXED_BYTES + 2 * record.grant.resource.as_str().len() + notes) as u64
}

/// How long the writer sleeps before it checks again whether a write is due.
///
/// The first unwritten record, which arrived at `since`, does not wake the writer. So when the
/// writer finds one, it sleeps only for the rest of that record's delay. Otherwise it sleeps for
/// the whole of `settle`.
pub(super) fn time_left(settle: Duration, since: Option<Instant>, now: Instant) -> Duration {
    settle - since.map(|since| now - since).filter(|it| *it < settle).unwrap_or_default()
}

impl Unwritten {
    fn is_full(&self, batch: usize) -> bool {
        // A grant makes two changes but only one record, so the limit on changes is higher.
        self.current.records().len() >= batch
            || self.changes_len >= 4 * batch
            || self.batch_bytes.is_some_and(|max| self.bytes > max)
    }

    fn is_due(&self, batch: usize, settle: Duration) -> bool {
        self.closed
            || self.flush
            || self.is_full(batch)
            || self.since.is_some_and(|since| crate::runtime::since(since) >= settle)
    }
}
