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
use std::sync::Arc;

pub(super) struct Writer {
    queue: Arc<Queue>,
    view: Arc<View>,
    setup: LogSetup,
    /// Taken from the queue and not yet written.
    backlog: VecDeque<Queued>,
}

impl Writer {
    pub(super) fn new(queue: Arc<Queue>, view: Arc<View>, setup: LogSetup) -> Self {
        Self { queue, view, setup, backlog: VecDeque::new() }
    }

    pub(super) fn run(mut self) {
        let _sentinel = Sentinel { fatal: self.setup.fatal.clone(), file: FILE };
        if let Err(fault) = self.write_until_closed() {
            self.fail(&fault);
        }
    }

    fn write_until_closed(&mut self) -> Result<(), StorageFault> {
        while !self.queue.take(&mut self.backlog) || !self.backlog.is_empty() {
            let mut batch = WriteBatch::default();
            // Raised before openraft sees the error, so that the node stops with this cause.
            let result = self.commit(&mut batch).map_err(|cause| self.raise(cause));
            let purged = batch.purged;
            // Raft commits and applies right here, and proposes the next batch.
            inline::scope(|| batch.acknowledge(result.as_ref().copied()));
            result?;
            if purged {
                self.view.checkpoint().map_err(|cause| self.raise(cause))?;
            }
        }
        let closed = self.view.write(Wal::close).and_then(|()| match &self.setup.watermark {
            Some(watermark) => watermark.save(|marks| marks.closed = true),
            None => Ok(()),
        });
        closed.map_err(|cause| self.raise(cause))
    }

    fn commit(&mut self, batch: &mut WriteBatch) -> io::Result<()> {
        let (started, mut frame) = (crate::runtime::now(), Frame::new());
        while !batch.is_full()
            && let Some(queued) = self.backlog.pop_front()
        {
            batch.count_op(&queued);
            if let (Op::Append { entries, .. }, Some(watermark)) =
                (&queued.op, &self.setup.watermark)
            {
                watermark.count(entries);
            }
            encode(queued.op, batch, frame.buffer());
        }
        // openraft may commit an entry that a quorum synced before this node did. Storing that id
        // would keep the node from starting after a crash (L3).
        if let Some(id) = batch.committed
            && (batch.holds(id) || self.view.contents.lock().holds(id))
        {
            Record::Committed(id).write(frame.buffer());
        }
        *self.view.writing_since.lock() = Some(started);
        let (at, write) = self.view.write(|wal| {
            let written = (wal.append(&mut frame)?, crate::runtime::since(started));
            wal.sync().map(|()| written)
        })?;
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
        self.setup.observer.synced(&batch.summary(started, write));
        Ok(())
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

fn encode(op: Op, batch: &mut WriteBatch, out: &mut Vec<u8>) {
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
    }
}
