//! The queue of operations that wait for the thread that writes the Raft log.
//!
//! The writer takes them in the order in which openraft has asked for them, so that an append never
//! overtakes a truncation or a vote. After a storage fault, the queue refuses every new operation.

use crate::storage::fatal::StorageFault;
use crate::types::{Entry, IoFlushed, LogId, Vote};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

pub(super) enum Op {
    Append {
        entries: Vec<Entry>,
        done: IoFlushed,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Stores the id of the newest committed entry. It passes through the same queue as the
    /// appends, so it is never written ahead of an earlier append.
    Committed(LogId),
    /// Records that this node has been a member of its cluster.
    Member,
    TruncateAfter(Option<LogId>),
    Purge(LogId),
    /// Extends the file by at least `bytes` of spare space.
    Grow {
        bytes: u64,
        done: mpsc::Sender<io::Result<()>>,
    },
}

impl Op {
    /// Whether the operation wakes the writer. `Committed` does not: it is not worth a sync of its
    /// own, and is written with the next other operation.
    pub(super) fn is_urgent(&self) -> bool {
        !matches!(self, Self::Committed(_))
    }

    /// Reports `fault` to the caller that waits for this operation, if there is one.
    pub(super) fn fail(self, fault: &StorageFault) {
        match self {
            Self::Append { done, .. } => done.io_completed(Err(fault.to_io())),
            Self::Vote { done, .. } => drop(done.send(Err(fault.to_io()))),
            Self::Grow { done, .. } => drop(done.send(Err(fault.to_io()))),
            Self::Committed(_) | Self::Member | Self::TruncateAfter(_) | Self::Purge(_) => {}
        }
    }
}

pub(super) struct Queued {
    pub(super) op: Op,
    pub(super) since: Instant,
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<Backlog>,
    ready: Condvar,
}

#[derive(Default)]
struct Backlog {
    ops: VecDeque<Queued>,
    urgent: usize,
    closed: bool,
    fault: Option<StorageFault>,
}

impl Backlog {
    fn is_idle(&self) -> bool {
        self.urgent == 0 && !self.closed
    }
}

impl Queue {
    pub(super) fn push(&self, op: Op) -> Result<(), StorageFault> {
        let mut state = self.state.lock();
        if let Some(fault) = &state.fault {
            return Err(fault.clone());
        }
        if state.closed {
            return Err(StorageFault::new(super::FILE, "write", "the Raft log is closed"));
        }
        let urgent = op.is_urgent();
        let since = crate::runtime::now();
        match (&op, state.ops.back_mut()) {
            // A newer `Committed` replaces one at the end of the queue.
            (Op::Committed(_), Some(last)) if !last.op.is_urgent() => last.op = op,
            _ => state.ops.push_back(Queued { op, since }),
        }
        state.urgent += usize::from(urgent);
        drop(state);
        if urgent {
            self.ready.notify_one();
        }
        Ok(())
    }

    /// Waits for an urgent operation or for the close, and then moves all queued operations to
    /// `into`. Returns whether the queue is closed.
    ///
    /// The wait ends after `timeout` at the latest, if one is given.
    pub(super) fn take(&self, into: &mut VecDeque<Queued>, timeout: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        let is_idle = |state: &mut Backlog| state.is_idle();
        match timeout {
            Some(timeout) => _ = self.ready.wait_while_for(&mut state, is_idle, timeout),
            None => self.ready.wait_while(&mut state, is_idle),
        }
        state.urgent = 0;
        into.append(&mut state.ops);
        state.closed
    }

    /// Whether [`Queue::take`] would wait: no urgent operation is queued, and the queue is not
    /// closed.
    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().is_idle()
    }

    pub(super) fn len(&self) -> usize {
        // `Committed` is not counted, because it stays queued on an idle log until another
        // operation comes.
        self.state.lock().ops.iter().filter(|queued| queued.op.is_urgent()).count()
    }

    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.ready.notify_one();
    }

    pub(super) fn fault(&self) -> Option<StorageFault> {
        self.state.lock().fault.clone()
    }

    /// Makes every later `push` fail with `fault`. Returns the operations that were still queued,
    /// so that the caller can fail them too.
    pub(super) fn fail(&self, fault: &StorageFault) -> VecDeque<Queued> {
        let mut state = self.state.lock();
        state.fault = Some(fault.clone());
        std::mem::take(&mut state.ops)
    }
}
