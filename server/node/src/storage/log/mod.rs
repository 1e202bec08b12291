//! The Raft log: one file and one writer thread.
//!
//! `storage` puts openraft's operations into `queue`. `writer` commits them one `batch` at a time.
//! `reader` reads from `tail` in memory, then from the `file`. That is a `wal` of `record`s, which
//! add up to its `contents`.
//!
//! Invariants:
//!
//! - **L1** Nothing is acknowledged before the sync that covers it; after a failed sync nothing
//!   is acknowledged any more.
//! - **L2** Votes, appends, truncations and purges take effect in the order in which openraft
//!   asked for them.
//! - **L3** The stored `committed` names an entry that the file holds, or one before them all.
//! - **L4** An entry is in memory or in the file at any moment between its append and its purge.
//! - **L5** A commit is acknowledged only after the watermark has it.
//! - **L6** No committed entry is truncated.

mod batch;
mod contents;
mod file;
mod queue;
mod reader;
mod record;
mod storage;
mod tail;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

pub(crate) use file::{Found, Image};
pub(crate) use reader::LogReader;
pub(crate) use record::Record;

use crate::metrics::{LogStage, Metrics};
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::wal::Stream;
use crate::storage::watermark::Watermark;
use crate::types::LogId;
use contents::Contents;
use parking_lot::Mutex;
use queue::{Op, Queue};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tail::Tail;
use writer::Writer;

pub(crate) const FILE: &str = "log.wal";

/// Measurements of one durable commit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogSync {
    pub(crate) entries: usize,
    /// Bytes of the encoded entries.
    pub(crate) bytes: usize,
    /// How long its oldest request had waited.
    pub(crate) queued: Duration,
    /// Encoding and writing.
    pub(crate) write: Duration,
    pub(crate) sync: Duration,
}

/// The last save of a vote.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoteSaved {
    pub(crate) at: Instant,
    took: Duration,
    /// As `took`, if the vote or the commit before it was as slow. One stall does not make a disk slow.
    pub(crate) usually_takes: Duration,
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
    /// `None` for a log that is not in a data directory.
    pub(crate) watermark: Option<Arc<Watermark>>,
}

/// A shared handle. Dropping the last clone stops the writer.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    core: Arc<Core>,
}

struct Core {
    queue: Arc<Queue>,
    view: Arc<View>,
    fatal: Fatal,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// Shared between the writer and the handles.
struct View {
    tail: Mutex<Tail>,
    contents: Mutex<Contents>,
    stream: Arc<Stream>,
    spare_bytes: AtomicU64,
    /// The newest `committed` that was saved or found.
    committed: Mutex<Option<LogId>>,
    /// When the commit began that is being written.
    writing_since: Mutex<Option<Instant>>,
    vote_saved: Mutex<Option<VoteSaved>>,
    /// How long the last commit has waited for the disk.
    last_sync: Mutex<Duration>,
    /// The node is known to have been a member of its cluster.
    was_member: AtomicBool,
}

impl LogStore {
    /// Marks the file as that of `node`, and starts the writer.
    pub(crate) fn start(found: Found, node: u64, setup: LogSetup) -> io::Result<Self> {
        let Found { mut contents, wal } = found;
        contents.node = Some(node);
        // openraft cannot start with a `committed` beyond the end of the log.
        let committed = contents.committed.filter(|id| contents.holds(*id)).or(contents.purged);
        let stream = Arc::clone(wal.stream());
        let mut wal = wal.resume()?;
        let (start, note) = contents.checkpoint(wal.end());
        wal.begin_checkpoint(start, note)?;
        wal.finish_rewrite()?;

        let queue = Arc::new(Queue::default());
        let view = Arc::new(View {
            vote_saved: Mutex::default(),
            last_sync: Mutex::default(),
            tail: Mutex::new(Tail::new(&contents, setup.tail_bytes)),
            committed: Mutex::new(committed),
            was_member: AtomicBool::new(contents.was_member),
            contents: Mutex::new(contents),
            stream,
            spare_bytes: AtomicU64::new(wal.spare_bytes()),
            writing_since: Mutex::new(None),
        });
        let fatal = setup.fatal.clone();
        let writer = Writer::new(wal, queue.clone(), view.clone(), setup);
        let thread =
            std::thread::Builder::new().name("log-writer".into()).spawn(move || writer.run())?;
        let writer = Mutex::new(Some(thread));
        Ok(Self { core: Arc::new(Core { queue, view, fatal, writer }) })
    }

    /// The bytes that the entries above `index` take in the file.
    pub(crate) fn bytes_since(&self, index: Option<u64>) -> u64 {
        self.core.view.contents.lock().bytes_from(index.map_or(0, |index| index + 1))
    }

    /// What can be written even on a full disk.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.core.view.spare_bytes.load(Ordering::Relaxed)
    }

    /// The least that [`Self::grow`] adds.
    pub(crate) fn step_bytes(&self) -> u64 {
        self.core.view.stream.step_bytes()
    }

    /// Adds at least `bytes` of spare space, or nothing. Blocks.
    pub(crate) fn grow(&self, bytes: u64) -> io::Result<()> {
        let (done, grown) = mpsc::channel();
        self.submit(Op::Grow { bytes, done })?;
        grown.recv().map_err(|_| io::Error::other("the Raft log has stopped"))?
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.last_id().map(|id| id.index)
    }

    /// The newest entry, synced or not. Raft compares this one in a vote.
    pub(crate) fn last_id(&self) -> Option<LogId> {
        self.core.view.tail.lock().last()
    }

    /// Whether this entry is in the file, or its index is purged.
    pub(crate) fn holds(&self, id: LogId) -> bool {
        self.core.view.contents.lock().holds(id)
    }

    /// Rises whenever the log may have lost an entry to a leader that lacks it.
    pub(crate) fn rewrites(&self) -> u64 {
        self.core.view.tail.lock().rewrites
    }

    /// Persists beside the vote that this node has been a member. Only the first call writes.
    pub(crate) fn note_member(&self) {
        if !self.core.view.was_member.swap(true, Ordering::Relaxed)
            && let Err(error) = self.submit(Op::Member)
        {
            tracing::debug!(%error, "could not write to the WAL that this node is a member");
        }
    }

    /// Whether the node is known to have been a member, in this run or one before.
    pub(crate) fn was_member(&self) -> bool {
        self.core.view.was_member.load(Ordering::Relaxed)
    }

    /// For how long the disk has been busy with the current commit.
    pub(crate) fn busy_for(&self) -> Duration {
        self.core.view.writing_since.lock().map_or(Duration::ZERO, crate::runtime::since)
    }

    pub(crate) fn vote_saved(&self) -> Option<VoteSaved> {
        *self.core.view.vote_saved.lock()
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

    fn submit(&self, op: Op) -> io::Result<()> {
        self.core.queue.push(op).map_err(|fault| fault.to_io())
    }
}

impl Core {
    fn stop(&self) {
        self.queue.close();
        // The writer runs Raft's tasks, so it may drop the last handle itself.
        let is_other =
            |thread: &mut JoinHandle<()>| thread.thread().id() != std::thread::current().id();
        if let Some(thread) = self.writer.lock().take_if(is_other) {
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
