//! Implements openraft's `RaftLogStorage`.
//!
//! A change to the entries takes effect at once in the *tail*, the part of the log that is kept in
//! memory, and is queued for the thread that writes the file. A vote returns only when it is
//! durable, and an append reports that through its callback. The labels such as L6 name the
//! invariants in the parent module.

use super::queue::Op;
use super::{LogReader, LogStore, VoteSaved};
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::types::{Entry, IoFlushed, LogId, LogState, TypeConfig, Vote};
use openraft::OptionalSend;
use openraft::storage::RaftLogStorage;
use std::io;
use tokio::sync::oneshot;

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState, io::Error> {
        let tail = self.core.view.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged(), last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        let core = &self.core;
        LogReader { view: core.view.clone(), fatal: core.fatal.clone() }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        /// Saving a vote takes one sync of the log, and one for each of the two copies in the
        /// watermark file, which stores the vote too.
        const SYNCS_OF_A_VOTE: u32 = 3;
        let expected = SYNCS_OF_A_VOTE * *self.core.view.last_sync.lock();
        let began = runtime::now();
        let (done, durable) = oneshot::channel();
        self.submit(Op::Vote { vote: *vote, done })?;
        durable.await.unwrap_or_else(|_| {
            // The sender was dropped: the writer thread ended without answering this vote.
            let closed = || StorageFault::new(super::FILE, "write", "the Raft log is closed");
            Err(self.core.queue.fault().unwrap_or_else(closed).to_io())
        })?;
        let took = runtime::since(began);
        // Elections wait for slow disks by this estimate. Cap it by the previous vote or the last
        // sync, so that a single stall does not count as a slow disk.
        let usually_takes =
            self.vote_saved().map_or(took, |before| before.took.max(expected).min(took));
        *self.core.view.vote_saved.lock() =
            Some(VoteSaved { at: runtime::now(), took, usually_takes });
        Ok(())
    }

    /// Queues the id of the newest committed entry, to be written with the next batch.
    ///
    /// Syncing it separately would double the number of syncs. If a crash loses it, Raft learns
    /// again what is committed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(id) = committed else { return Ok(()) };
        *self.core.view.committed.lock() = Some(id);
        self.submit(Op::Committed(id))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(*self.core.view.committed.lock())
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        // Add the entries to the tail in memory before queueing them. openraft may read them as
        // soon as this returns, and the writer must find them there to mark them as durable.
        self.core.view.tail.lock().append(&entries)?;
        self.submit(Op::Append { entries, done: callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        // A committed entry is never truncated (L6). A leader asks for that only if its log has
        // diverged from this node's, for example after a majority has lost data. This node may have
        // applied the entry and cannot undo that, so it stops.
        let committed = *self.core.view.committed.lock();
        if let Some(lost) = committed.filter(|id| Some(id.index) > last_log_id.map(|id| id.index)) {
            let why = format!(
                "log entry {} is committed on this node, but the leader's log lacks it",
                lost.index
            );
            return Err(self.core.fatal.raise(super::FILE, "truncate", why).to_io());
        }
        self.core.view.tail.lock().truncate_after(last_log_id);
        self.submit(Op::TruncateAfter(last_log_id))
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.core.view.tail.lock().purge(log_id);
        self.submit(Op::Purge(log_id))
    }
}
