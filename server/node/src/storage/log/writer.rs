//! The log writer thread. It groups queued operations into one transaction and one sync.
//!
//! There is no batching timer: the next batch builds up during the current sync.

use super::batch::{Waiting, WriteBatch};
use super::queue::{Op, Queue, Queued};
use super::tables::{COMMITTED, LOG, MEMBER, META, PURGED, VOTE};
use super::terms::Durable;
use super::{FILE, LogSetup, View};
use crate::codec;
use crate::storage::fatal::{Sentinel, StorageFault};
use crate::types::{Entry, LogId};
use redb::{Database, Durability, Table};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

/// Purged entries removed per transaction. A large removal would delay the appends behind it.
const PURGE_PIECE: usize = 2048;

type Log<'t> = Table<'t, u64, &'static [u8]>;
type Meta<'t> = Table<'t, &'static str, &'static [u8]>;

/// Entries after which the newest `committed` is stored again.
const COMMITTED_EVERY: u64 = 256;

pub(super) struct Writer {
    db: Arc<Database>,
    queue: Arc<Queue>,
    view: Arc<View>,
    setup: LogSetup,
    durable: Durable,
    /// Taken from the queue and not yet written.
    backlog: VecDeque<Queued>,
    scratch: Vec<u8>,
    /// The index of the `committed` that is stored.
    committed: u64,
    closing: bool,
}

impl Writer {
    pub(super) fn new(
        db: Arc<Database>,
        queue: Arc<Queue>,
        view: Arc<View>,
        setup: LogSetup,
        durable: Durable,
    ) -> Self {
        let (backlog, scratch) = (VecDeque::new(), Vec::new());
        Self { db, queue, view, setup, durable, backlog, scratch, committed: 0, closing: false }
    }

    pub(super) fn run(mut self) {
        let sentinel = Sentinel { fatal: self.setup.fatal.clone(), file: FILE };
        loop {
            let busy = self.durable.garbage_below().is_some();
            self.closing = self.queue.take(&mut self.backlog, busy);
            if self.closing && self.backlog.is_empty() {
                break;
            }
            if let Err(fault) = self.write() {
                self.fail(&fault);
                break;
            }
        }
        drop(sentinel);
    }

    /// Commits one batch and acknowledges it.
    fn write(&mut self) -> Result<(), StorageFault> {
        let started = crate::runtime::now();
        let mut batch = WriteBatch::default();
        let result = self.commit(&mut batch, started);
        // Before openraft sees the error, so that the node stops with this cause.
        let result = result.map_err(|cause| self.setup.fatal.raise(FILE, "write and sync", cause));
        batch.acknowledge(result.as_ref().copied());
        result
    }

    fn commit(&mut self, batch: &mut WriteBatch, started: Instant) -> Result<(), redb::Error> {
        let db = Arc::clone(&self.db);
        let mut txn = db.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        {
            let mut log = txn.open_table(LOG)?;
            let mut meta = txn.open_table(META)?;
            while !batch.is_full()
                && let Some(queued) = self.backlog.pop_front()
            {
                batch.count_op(&queued);
                self.take_up(queued.op, batch, &mut log, &mut meta)?;
            }
            self.remove_garbage(&mut log)?;
            self.put_committed(batch, &mut meta)?;
        }
        let write = crate::runtime::since(started);
        txn.commit()?;
        self.publish(batch, started, write);
        Ok(())
    }

    fn take_up(
        &mut self,
        op: Op,
        batch: &mut WriteBatch,
        log: &mut Log<'_>,
        meta: &mut Meta<'_>,
    ) -> Result<(), redb::Error> {
        match op {
            Op::Append { entries, done } => {
                // Register the callback first, so that it also receives a failure.
                batch.waiting.push(Waiting::Append(done));
                entries.iter().try_for_each(|entry| self.append(entry, batch, log))?;
            }
            Op::Vote { vote, done } => {
                batch.waiting.push(Waiting::Vote(done));
                batch.vote = Some(vote);
                meta.insert(VOTE, codec::encode_vote(&vote).as_slice())?;
            }
            Op::Committed(id) => batch.committed = Some(id),
            Op::Member => drop(meta.insert(MEMBER, [].as_slice())?),
            Op::TruncateAfter(keep) => {
                let next = keep.map_or(0, |id| id.index + 1);
                log.retain_in(next.., |_, _| false)?;
                self.durable.truncate_after(keep);
                batch.truncate(next);
                self.view.growth.lock().truncate(next);
            }
            Op::Purge(upto) => {
                meta.insert(PURGED, codec::encode_log_id(upto).as_slice())?;
                self.durable.purge(upto);
                self.view.growth.lock().purge(upto.index);
            }
        }
        Ok(())
    }

    fn append(
        &mut self,
        entry: &Entry,
        batch: &mut WriteBatch,
        log: &mut Log<'_>,
    ) -> Result<(), redb::Error> {
        self.scratch.clear();
        codec::encode_entry(entry, &mut self.scratch);
        log.insert(entry.log_id.index, self.scratch.as_slice())?;
        self.durable.append(entry.log_id);
        batch.add_entry(entry.log_id, self.scratch.len());
        Ok(())
    }

    fn remove_garbage(&mut self, log: &mut Log<'_>) -> Result<(), redb::Error> {
        let Some(keep_from) = self.durable.garbage_below() else { return Ok(()) };
        let mut removed = 0;
        for item in log.extract_from_if(..keep_from, |_, _| true)?.take(PURGE_PIECE) {
            item?;
            removed += 1;
        }
        self.durable.set_garbage(removed == PURGE_PIECE);
        Ok(())
    }

    /// openraft may commit an entry that a quorum synced before this node did. Storing that id
    /// would keep the node from starting after a crash (L3).
    ///
    /// The id is only a hint for a restart, and adds one page to the eight of a small commit. So it
    /// is stored only occasionally.
    fn put_committed(
        &mut self,
        batch: &WriteBatch,
        meta: &mut Meta<'_>,
    ) -> Result<(), redb::Error> {
        let alone = batch.written.is_empty() || self.closing;
        let due = |id: &LogId| alone || id.index >= self.committed + COMMITTED_EVERY;
        if let Some(id) = batch.committed.filter(due).filter(|id| self.durable.holds(*id)) {
            meta.insert(COMMITTED, codec::encode_log_id(id).as_slice())?;
            self.committed = id.index;
        }
        Ok(())
    }

    fn publish(&self, batch: &WriteBatch, started: Instant, write: std::time::Duration) {
        self.view.tail.lock().mark_durable(&batch.written);
        let mut growth = self.view.growth.lock();
        batch.written.iter().for_each(|(id, bytes)| growth.add_entry(id.index, *bytes));
        drop(growth);
        if batch.vote.is_some() {
            *self.view.vote.lock() = batch.vote;
        }
        self.setup.observer.synced(&batch.summary(started, write));
    }

    fn fail(&mut self, fault: &StorageFault) {
        let rest = self.queue.fail(fault);
        for queued in self.backlog.drain(..).chain(rest) {
            queued.op.fail(fault);
        }
    }
}
