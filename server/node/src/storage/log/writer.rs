//! The log writer thread. It groups queued operations into one frame and one sync.
//!
//! There is no batching timer: the next batch builds up during the current sync.

use super::batch::{Waiting, WriteBatch};
use super::queue::{Op, Queue, Queued};
use super::record::{self, Record};
use super::{FILE, LogSetup, View};
use crate::runtime::inline;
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
    /// Taken from the queue and not yet written.
    backlog: VecDeque<Queued>,
    /// Those who wait for a growth that has begun.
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
        loop {
            let patience = self.patience();
            let is_closed = self.queue.take(&mut self.backlog, patience);
            if is_closed && self.backlog.is_empty() && !self.wal.is_rewriting() {
                break;
            }
            let mut batch = WriteBatch::default();
            // Raised before openraft sees the error, so that the node stops with this cause.
            let result = self.commit(&mut batch).map_err(|cause| self.raise(cause));
            let purged = batch.purged;
            // Raft commits and applies right here, and proposes the next batch.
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

    /// How long to wait for an operation before the next commit.
    ///
    /// On an idle log, commits without a frame finish a rewrite of the header. A log is idle once it has
    /// rested for as long as a sync takes: the entries of a busy cluster come with shorter pauses.
    fn patience(&self) -> Option<Duration> {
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
        // From here on, because a growth already uses the disk.
        *self.view.writing_since.lock() = Some(started);
        while !batch.is_full()
            && let Some(queued) = self.backlog.pop_front()
        {
            batch.count_op(&queued);
            if let (Op::Append { entries, .. }, Some(watermark)) =
                (&queued.op, &self.setup.watermark)
            {
                watermark.count(entries);
            }
            self.add(queued.op, batch, frame.buffer());
        }
        // openraft may commit an entry that a quorum synced before this node did. Storing that id
        // would keep the node from starting after a crash (L3).
        if let Some(id) = batch.committed
            && (batch.holds(id) || self.view.contents.lock().holds(id))
        {
            Record::Committed(id).write(frame.buffer());
        }
        let at = self.wal.end();
        if !frame.body().is_empty() {
            self.wal.append(&mut frame)?;
        }
        let write = crate::runtime::since(started);
        self.wal.sync()?;
        self.publish_space();
        // Before the tail may drop the entries (L4).
        let mut contents = self.view.contents.lock();
        contents.apply(at, frame.body())?;
        let (last, vote) = (contents.last(), contents.vote);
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
    /// After a panic, nobody may go on waiting for an operation. The sentinel has raised the fault.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(fault) = self.setup.fatal.get()
        {
            self.fail(&fault);
        }
    }
}
