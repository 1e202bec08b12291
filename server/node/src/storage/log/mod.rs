//! The Raft log: one file and one writer thread.
//!
//! `storage` puts openraft's operations into `queue`. `writer` commits them one `batch` at a time.
//! `reader` reads from `tail` in memory, then from the file, whose layout is in `tables`.
//!
//! Invariants:
//!
//! - **L1** Nothing is acknowledged before the sync that covers it; after a failed sync nothing
//!   is acknowledged any more.
//! - **L2** Votes, appends, truncations and purges take effect in the order in which openraft
//!   asked for them.
//! - **L3** The stored `committed` names an entry that the file holds, or one before them all.
//! - **L4** An entry is in memory or in the file at any moment between its append and its purge.

mod batch;
mod growth;
mod queue;
mod reader;
mod storage;
pub(crate) mod tables;
mod tail;
mod terms;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

pub(crate) use reader::LogReader;

use crate::metrics::{LogStage, Metrics};
use crate::storage::fatal::{Fatal, StorageFault};
use crate::types::{LogId, Vote};
use growth::Growth;
use parking_lot::Mutex;
use queue::{Op, Queue};
use redb::Database;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tables::Found;
use tail::Tail;
use writer::Writer;

pub(crate) const FILE: &str = "log.redb";

/// Measurements of one durable commit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogSync {
    pub(crate) entries: usize,
    /// Bytes of the encoded entries.
    pub(crate) bytes: usize,
    /// How long its oldest request had waited.
    pub(crate) queued: Duration,
    /// Encoding and inserting.
    pub(crate) write: Duration,
    /// The commit, nearly all of it the sync.
    pub(crate) sync: Duration,
}

/// Called on the writer thread after each durable commit, before any acknowledgement.
pub(crate) trait LogObserver: Send + Sync + 'static {
    /// Must be quick: the next commit waits for it.
    fn synced(&self, sync: &LogSync);
}

#[derive(Clone)]
pub(crate) struct LogSetup {
    pub(crate) observer: Arc<dyn LogObserver>,
    pub(crate) fatal: Fatal,
    /// Bytes of durable entries kept in memory for readers.
    pub(crate) tail_bytes: usize,
}

/// A shared handle. Dropping the last clone stops the writer.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    core: Arc<Core>,
}

struct Core {
    db: Arc<Database>,
    queue: Arc<Queue>,
    view: Arc<View>,
    fatal: Fatal,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// Shared between the writer and the handles.
struct View {
    tail: Mutex<Tail>,
    growth: Mutex<Growth>,
    /// The newest durable vote.
    vote: Mutex<Option<Vote>>,
    /// The newest `committed` that was saved or found.
    committed: Mutex<Option<LogId>>,
    /// The node is known to have been a member of its cluster.
    was_member: AtomicBool,
}

impl LogStore {
    /// Starts the writer on a file that was opened and checked.
    pub(crate) fn start(db: Database, found: Found, setup: LogSetup) -> std::io::Result<Self> {
        let db = Arc::new(db);
        let queue = Arc::new(Queue::default());
        let view = Arc::new(View {
            tail: Mutex::new(Tail::new(&found, setup.tail_bytes)),
            growth: Mutex::new(found.growth),
            vote: Mutex::new(found.vote),
            committed: Mutex::new(found.committed),
            was_member: AtomicBool::new(found.was_member),
        });
        let fatal = setup.fatal.clone();
        let writer = Writer::new(db.clone(), queue.clone(), view.clone(), setup, found.durable);
        let thread =
            std::thread::Builder::new().name("log-writer".into()).spawn(move || writer.run())?;
        let writer = Mutex::new(Some(thread));
        Ok(Self { core: Arc::new(Core { db, queue, view, fatal, writer }) })
    }

    /// Encoded bytes of the entries above `index`, to within some tens of kilobytes.
    pub(crate) fn bytes_since(&self, index: Option<u64>) -> u64 {
        self.core.view.growth.lock().since(index)
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.core.view.tail.lock().last().map(|id| id.index)
    }

    /// Persists beside the vote that this node has been a member. Only the first call writes.
    pub(crate) fn note_member(&self) {
        if !self.core.view.was_member.swap(true, Ordering::Relaxed)
            && let Err(error) = self.submit(Op::Member)
        {
            tracing::debug!(%error, "it is not kept that this node is a member");
        }
    }

    /// Whether the node is known to have been a member, in this run or one before.
    pub(crate) fn was_member(&self) -> bool {
        self.core.view.was_member.load(Ordering::Relaxed)
    }

    /// The number of operations that wait for the writer.
    pub(crate) fn queued(&self) -> usize {
        self.core.queue.len()
    }

    /// Writes the queue and the newest `committed`, and stops the writer. Blocks.
    pub(crate) fn close(&self) -> Result<(), StorageFault> {
        self.core.stop();
        self.core.queue.fault().map_or(Ok(()), Err)
    }

    fn submit(&self, op: Op) -> std::io::Result<()> {
        self.core.queue.push(op).map_err(|fault| fault.to_io())
    }
}

impl Core {
    fn stop(&self) {
        self.queue.close();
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
        f.debug_struct("Log").field("queued", &self.queue.len()).finish_non_exhaustive()
    }
}

impl LogObserver for Metrics {
    fn synced(&self, batch: &LogSync) {
        self.log_queue.observe(batch.queued.as_secs_f64());
        self.log_write.observe(batch.write.as_secs_f64());
        self.sync.observe(batch.sync.as_secs_f64());
        if batch.entries > 0 {
            self.stages.record(LogStage::Fsync, batch.sync);
        }
        self.sync_entries.observe(batch.entries as f64);
        self.log_bytes.inc_by(batch.bytes as u64);
    }
}
