//! The Raft log: one file and one writer thread.
//!
//! `storage` puts openraft's operations into the `queue`, and the `writer` thread writes and syncs
//! them one `batch` at a time. The `reader` takes new entries from the `tail` in memory, and older
//! ones from the `file`. The file is a write-ahead log (`wal`) of `record`s. Replaying the records
//! gives the log's `contents`.
//!
//! A *commit* here is one write and sync of the file. `committed` is something else: the id of the
//! newest entry that Raft knows to be on a quorum.
//!
//! Invariants:
//!
//! - **L1** Nothing is acknowledged before the sync that covers it; after a failed sync nothing
//!   is acknowledged any more.
//! - **L2** Votes, appends, truncations and purges take effect in the order in which openraft
//!   asked for them.
//! - **L3** The stored `committed` names an entry that is in the file or has been purged. openraft
//!   could not start otherwise.
//! - **L4** An entry is in memory or in the file at any moment between its append and its purge.
//! - **L5** A commit is acknowledged only after it has been noted in the *watermark*, a separate
//!   file that records how far the log goes. By that file, a restart notices that the log has lost
//!   its end.
//! - **L6** No entry that Raft has committed is truncated.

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

/// The size and the timings of one write and sync of the log, for metrics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogSync {
    pub(crate) entries: usize,
    /// Bytes of the encoded entries.
    pub(crate) bytes: usize,
    /// How long the oldest operation in the commit had waited in the queue.
    pub(crate) queued: Duration,
    /// The time spent on encoding and writing, before the sync.
    pub(crate) write: Duration,
    pub(crate) sync: Duration,
}

/// When this node last saved a vote, and how long that took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoteSaved {
    pub(crate) at: Instant,
    took: Duration,
    /// An estimate of how long this disk needs to save a vote, so that elections can wait for it.
    ///
    /// For the first vote it is `took`. Later it is capped at what the previous vote or the
    /// preceding sync suggests, so that a single stall does not count as a slow disk.
    pub(crate) usually_takes: Duration,
}

/// Called on the writer thread after each durable commit, before any acknowledgement.
pub(crate) trait LogObserver: Send + Sync + 'static {
    /// Receives the measurements of a commit. It must return quickly, because the next commit waits
    /// for it.
    fn synced(&self, sync: &LogSync);
}

#[derive(Clone)]
pub(crate) struct LogSetup {
    pub(crate) observer: Arc<dyn LogObserver>,
    pub(crate) fatal: Fatal,
    /// How many bytes of entries stay in memory after their sync, so that readers need not go to
    /// the file.
    pub(crate) tail_bytes: usize,
    /// The file that records how far the log has been acknowledged. `None` for a log that is not in
    /// a data directory.
    pub(crate) watermark: Option<Arc<Watermark>>,
}

/// A shared handle to the Raft log. Dropping the last clone stops the writer thread.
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

/// The state that the writer thread shares with the handles and the readers.
struct View {
    tail: Mutex<Tail>,
    contents: Mutex<Contents>,
    stream: Arc<Stream>,
    spare_bytes: AtomicU64,
    /// The newest committed entry that openraft has reported, or else the one read at the start. It
    /// may not be on disk yet.
    committed: Mutex<Option<LogId>>,
    /// When the writer began its current write and sync. `None` while it is idle.
    writing_since: Mutex<Option<Instant>>,
    vote_saved: Mutex<Option<VoteSaved>>,
    /// How long the last commit has waited for the disk.
    last_sync: Mutex<Duration>,
    /// Whether this node is known to have been a member of its cluster.
    was_member: AtomicBool,
}

impl LogStore {
    /// Records in the log that it belongs to `node`, and starts the writer thread.
    pub(crate) fn start(found: Found, node: u64, setup: LogSetup) -> io::Result<Self> {
        let Found { mut contents, wal } = found;
        contents.node = Some(node);
        // openraft cannot start with a `committed` that the log lacks, so fall back to the last
        // purged entry. A lower value is safe, because Raft learns again what is committed.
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

    /// How many bytes the log can still write into the space that its file has allocated, even if
    /// the disk is full.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.core.view.spare_bytes.load(Ordering::Relaxed)
    }

    /// The smallest number of bytes by which [`Self::grow`] extends the file.
    pub(crate) fn step_bytes(&self) -> u64 {
        self.core.view.stream.step_bytes()
    }

    /// Extends the file by at least `bytes` of spare space. If the disk lacks the space, it fails
    /// and adds none. Blocks the calling thread.
    pub(crate) fn grow(&self, bytes: u64) -> io::Result<()> {
        let (done, grown) = mpsc::channel();
        self.submit(Op::Grow { bytes, done })?;
        grown.recv().map_err(|_| io::Error::other("the Raft log has stopped"))?
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.last_id().map(|id| id.index)
    }

    /// The id of the newest entry, whether synced or not. Raft compares a candidate's log with this
    /// id when it decides on a vote.
    pub(crate) fn last_id(&self) -> Option<LogId> {
        self.core.view.tail.lock().last()
    }

    /// Whether the file contains the entry `id`. Any id at a purged index counts as contained.
    pub(crate) fn holds(&self, id: LogId) -> bool {
        self.core.view.contents.lock().holds(id)
    }

    /// A counter that rises whenever a leader truncates this log, or sends a snapshot that is newer
    /// than its last entry.
    ///
    /// Either may remove an entry that the leader lacks. So what a caller has learnt about the
    /// log's content holds only while the counter stays the same.
    pub(crate) fn rewrites(&self) -> u64 {
        self.core.view.tail.lock().rewrites
    }

    /// Records in the log's file that this node has been a member of its cluster. Only the first
    /// call writes, and it does not wait for the sync.
    pub(crate) fn note_member(&self) {
        if !self.core.view.was_member.swap(true, Ordering::Relaxed)
            && let Err(error) = self.submit(Op::Member)
        {
            tracing::debug!(%error, "could not write to the WAL that this node is a member");
        }
    }

    /// Whether this node is known to have been a member of its cluster, in this run or an earlier
    /// one.
    pub(crate) fn was_member(&self) -> bool {
        self.core.view.was_member.load(Ordering::Relaxed)
    }

    /// How long the current write and sync has been running. Zero while the writer is idle.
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

    /// Writes all queued operations and the newest `committed`, and stops the writer thread. Blocks
    /// the calling thread.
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
        // Raft's tasks can run on the writer thread, so that thread may drop the last handle. It
        // must not join itself.
        let is_other =
            |thread: &mut JoinHandle<()>| thread.thread().id() != std::thread::current().id();
        if let Some(thread) = self.writer.lock().take_if(is_other) {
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
