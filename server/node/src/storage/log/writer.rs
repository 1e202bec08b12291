//! The thread that writes the Raft log. It groups the queued operations into one *commit*: one
//! frame in the write-ahead log, and one sync. Only then does it acknowledge them.
//!
//! There is no batching timer: the next batch builds up during the current sync.
//!
//! After each sync, the thread also updates the *watermark*, a separate file that records how far
//! the log has been acknowledged. The labels such as L1 name the invariants in the parent module.

use super::batch::{Waiting, WriteBatch};
use super::queue::{Op, Queue, Queued};
use super::record::{self, Record};
use super::{FILE, LogSetup, View};
use crate::runtime::inline;
use crate::runtime::polling::Waits;
use crate::storage::fatal::{Sentinel, StorageFault};
use crate::storage::wal::{Frame, Wal};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub(super) struct Writer {
    wal: Wal,
    queue: Arc<Queue>,
    view: Arc<View>,
    setup: LogSetup,
    /// Operations that have been taken from the queue, but are not yet written.
    backlog: VecDeque<Queued>,
    /// The callers of `grow` that wait for the new space to become usable.
    growing: Vec<mpsc::Sender<io::Result<()>>>,
}

impl Writer {
    pub(super) fn new(wal: Wal, queue: Arc<Queue>, view: Arc<View>, setup: LogSetup) -> Self {
        Self { wal, queue, view, setup, backlog: VecDeque::new(), growing: Vec::new() }
    }

    pub(super) fn run(mut self) {
        let _sentinel = Sentinel { fatal: self.setup.fatal.clone(), file: FILE };
        if let Err(fault) = self.write_until_closed() {
            self.fail(&fault);
        }
    }

    fn write_until_closed(&mut self) -> Result<(), StorageFault> {
        let mut waits = Waits::default();
        loop {
            let timeout = self.idle_timeout();
            let last_sync = *self.view.last_sync.lock();
            let is_idle = || timeout.is_none() && self.queue.is_idle();
            let take = || self.queue.take(&mut self.backlog, timeout);
            // On a fast disk, waking this thread takes about as long as a sync. So while commits
            // follow each other closely, `waits` polls the queue for a moment before `take` sleeps.
            let is_closed = waits.wait(last_sync, is_idle, take);
            if is_closed && self.backlog.is_empty() && !self.wal.is_rewriting() {
                break;
            }
            let mut batch = WriteBatch::default();
            // Raise a failure as the node's fault before openraft sees it, so that the node stops
            // with this cause, and not with a later error from openraft.
            let result = self.commit(&mut batch).map_err(|cause| self.raise(cause));
            if cfg!(debug_assertions) && result.is_ok() {
                self.assert_may_acknowledge();
            }
            let purged = batch.purged;
            // The Raft tasks that the acknowledgements wake run on this thread at the end of the
            // scope. They commit and apply the entries and propose the next batch, without waking
            // another thread.
            inline::scope(|| batch.acknowledge(result.as_ref().copied()));
            result?;
            if purged {
                self.free_purged().map_err(|cause| self.raise(cause))?;
            }
        }
        let closed = self.wal.close().and_then(|()| match &self.setup.watermark {
            Some(watermark) => watermark.save(|marks| marks.closed = true),
            None => Ok(()),
        });
        closed.map_err(|cause| self.raise(cause))
    }

    /// Checks the rules that must hold before a commit is reported as durable.
    fn assert_may_acknowledge(&self) {
        debug_assert!(self.wal.is_synced(), "L1: nothing is acknowledged before its sync");
        if let Some(watermark) = &self.setup.watermark {
            let last = self.view.contents.lock().last();
            debug_assert_eq!(
                watermark.end().last,
                last,
                "L5: a commit is acknowledged only after the watermark has it"
            );
        }
    }

    /// How long the writer waits for an operation before it commits anyway. `None` means for ever.
    ///
    /// Growing the file or freeing purged entries rewrites the file's header, which needs further
    /// syncs. A busy log gets them for free from its next commits, but an idle log must run empty
    /// commits for them. The log counts as idle after a pause as long as its last sync, because the
    /// entries of a busy cluster arrive with shorter pauses.
    fn idle_timeout(&self) -> Option<Duration> {
        if !self.backlog.is_empty() {
            return Some(Duration::ZERO);
        }
        self.wal.is_rewriting().then(|| *self.view.last_sync.lock())
    }

    fn free_purged(&mut self) -> io::Result<()> {
        let (start, note) = self.view.contents.lock().checkpoint(self.wal.end());
        *self.view.writing_since.lock() = Some(crate::runtime::now());
        self.wal.begin_checkpoint(start, note)?;
        *self.view.writing_since.lock() = None;
        Ok(())
    }

    fn commit(&mut self, batch: &mut WriteBatch) -> io::Result<()> {
        let (started, mut frame) = (crate::runtime::now(), Frame::new());
        // The disk counts as busy from here on, because an `Op::Grow` in the loop below already
        // uses it.
        *self.view.writing_since.lock() = Some(started);
        while !batch.is_full()
            && let Some(queued) = self.backlog.pop_front()
        {
            batch.count_op(&queued);
            if let (Op::Append { entries, .. }, Some(watermark)) =
                (&queued.op, &self.setup.watermark)
            {
                // Raise the watermark's bounds on the tokens and TTLs that the log may have issued.
                watermark.count(entries);
            }
            self.add(queued.op, batch, frame.buffer());
        }
        // Store `committed` only if this frame or the file has that entry (L3). openraft may commit
        // an entry that a quorum has synced before this node. After a crash, the stored id would
        // then point beyond the log, and openraft could not start with it.
        let committed =
            batch.committed.filter(|id| batch.holds(*id) || self.view.contents.lock().holds(*id));
        if let Some(id) = committed {
            Record::Committed(id).write(frame.buffer());
        }
        let at = self.wal.end();
        if !frame.body().is_empty() {
            self.wal.append(&mut frame)?;
        }
        let write = crate::runtime::since(started);
        self.wal.sync()?;
        self.publish_space();
        // Make the entries readable from the file before `mark_durable` lets the tail drop them
        // from memory (L4).
        let mut contents = self.view.contents.lock();
        let earlier_vote = contents.vote;
        contents.apply(at, frame.body())?;
        let (last, vote) = (contents.last(), contents.vote);
        debug_assert!(
            vote.map(|it| it.leader_id.term) >= earlier_vote.map(|it| it.leader_id.term),
            "the stored term never falls"
        );
        debug_assert!(
            committed.is_none_or(|id| contents.holds(id)),
            "L3: the stored `committed` names an entry that is in the file or purged"
        );
        debug_assert!(
            batch.written.last().is_none_or(|(id, _)| contents.holds(*id)),
            "L4: an entry is readable from the file before it may leave memory"
        );
        drop(contents);
        if let Some(watermark) = &self.setup.watermark {
            watermark.advance(last, vote)?;
        }
        *self.view.writing_since.lock() = None;
        self.view.tail.lock().mark_durable(&batch.written);
        let summary = batch.summary(started, write);
        *self.view.last_sync.lock() = summary.sync;
        self.setup.observer.synced(&summary);
        Ok(())
    }

    fn add(&mut self, op: Op, batch: &mut WriteBatch, out: &mut Vec<u8>) {
        match op {
            Op::Append { entries, done } => {
                batch.waiting.push(Waiting::Append(done));
                for entry in &entries {
                    batch.add_entry(entry.log_id, record::write_entry(entry, out));
                }
            }
            Op::Vote { vote, done } => {
                batch.waiting.push(Waiting::Vote(done));
                Record::Vote(vote).write(out);
            }
            Op::Committed(id) => batch.committed = Some(id),
            Op::Member => Record::Member.write(out),
            Op::TruncateAfter(keep) => {
                let next = keep.map_or(0, |id| id.index + 1);
                batch.truncate(next);
                Record::Truncate(next).write(out);
            }
            Op::Purge(upto) => {
                batch.purged = true;
                Record::Purge(upto).write(out);
            }
            Op::Grow { bytes, done } => match self.wal.begin_growth(bytes) {
                Ok(()) => self.growing.push(done),
                Err(cause) => drop(done.send(Err(cause))),
            },
        }
    }

    fn publish_space(&mut self) {
        self.view.spare_bytes.store(self.wal.spare_bytes(), Ordering::Relaxed);
        if !self.wal.is_rewriting() {
            self.growing.drain(..).for_each(|done| drop(done.send(Ok(()))));
        }
    }

    fn raise(&self, cause: io::Error) -> StorageFault {
        self.setup.fatal.raise(FILE, "write and sync", cause)
    }

    fn fail(&mut self, fault: &StorageFault) {
        let rest = self.queue.fail(fault);
        for queued in self.backlog.drain(..).chain(rest) {
            queued.op.fail(fault);
        }
    }
}

impl Drop for Writer {
    /// If the writer thread panics, fails all queued operations, so that no caller waits for ever.
    /// The `Sentinel` in `run` has already raised the fault.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(fault) = self.setup.fatal.get()
        {
            self.fail(&fault);
        }
    }
}
