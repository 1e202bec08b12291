//! Tracks one *commit* of the Raft log, which is one write and sync of its file: which entries the
//! commit contains, and which callers wait to be told that it is durable.

use super::LogSync;
use super::queue::Queued;
use crate::storage::fatal::StorageFault;
use crate::types::{IoFlushed, LogId};
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The most operations in one commit. Together with `BYTES_MAX`, this splits a long queue into
/// several commits, so that the first operations are acknowledged without waiting for all others.
const OPS_MAX: usize = 8192;
const BYTES_MAX: usize = 8 << 20;

pub(super) enum Waiting {
    Append(IoFlushed),
    Vote(oneshot::Sender<io::Result<()>>),
}

impl Waiting {
    fn acknowledge(self, result: Result<(), &StorageFault>) {
        let result = result.map_err(StorageFault::to_io);
        match self {
            Self::Append(done) => done.io_completed(result),
            Self::Vote(done) => drop(done.send(result)),
        }
    }
}

#[derive(Default)]
pub(super) struct WriteBatch {
    pub(super) waiting: Vec<Waiting>,
    /// The id and the encoded size of each entry in the batch.
    pub(super) written: Vec<(LogId, usize)>,
    /// Whether the batch drops old entries, whose space can be freed after the commit.
    pub(super) purged: bool,
    /// The newest log id that Raft has reported as committed on a quorum, among the operations of
    /// this batch.
    pub(super) committed: Option<LogId>,
    ops: usize,
    bytes: usize,
    /// When the first operation that wakes the writer was queued, for the metrics. The others wait
    /// by design, and would distort them.
    oldest: Option<Instant>,
}

impl WriteBatch {
    pub(super) fn is_full(&self) -> bool {
        self.ops >= OPS_MAX || self.bytes >= BYTES_MAX
    }

    pub(super) fn count_op(&mut self, queued: &Queued) {
        self.ops += 1;
        if queued.op.is_urgent() {
            self.oldest.get_or_insert(queued.since);
        }
    }

    pub(super) fn add_entry(&mut self, id: LogId, bytes: usize) {
        self.bytes += bytes;
        self.written.push((id, bytes));
    }

    pub(super) fn holds(&self, id: LogId) -> bool {
        self.written.iter().any(|(written, _)| *written == id)
    }

    /// Forgets the batch's entries from index `next` on. A truncation may follow their append
    /// within one batch, and they must not be marked as durable then.
    pub(super) fn truncate(&mut self, next: u64) {
        self.written.retain(|(id, _)| id.index < next);
    }

    pub(super) fn summary(&self, started: Instant, write: Duration) -> LogSync {
        LogSync {
            entries: self.written.len(),
            bytes: self.bytes,
            queued: self.oldest.map_or(Duration::ZERO, |since| started.duration_since(since)),
            write,
            sync: crate::runtime::since(started).saturating_sub(write),
        }
    }

    pub(super) fn acknowledge(self, result: Result<(), &StorageFault>) {
        for waiting in self.waiting {
            waiting.acknowledge(result);
        }
    }
}
