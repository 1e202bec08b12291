//! Writes to `state.redb` and `history.redb` that wait in memory for disk space.
//!
//! redb is unusable after an I/O error. Nor can we check for space in advance, because there is no
//! known bound on what a transaction, a repair or a close writes. So a full disk is hidden from
//! redb: from the first write that does not fit, its writes and syncs are queued in memory, and are
//! replayed in order when there is space.
//!
//! Invariants:
//!
//! - **B1** The file on disk has received a prefix of redb's operations. So it looks as after a
//!   crash at that point, from which redb can recover.
//! - **B2** A commit of redb is durable only after [`Backlog::wait`]. A snapshot waits for that
//!   before it becomes valid, so the log keeps everything that these files lack.
//! - **B3** A failed sync is never repeated, even if its cause was a full disk. The kernel may have
//!   dropped the pages, and a second sync would succeed without them.

mod file;
#[cfg(test)]
mod tests;

use crate::storage::fatal::{Fatal, StorageFault};
use file::{Backend, QueuedFile};
use parking_lot::Mutex;
use redb::{Database, DatabaseError};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often [`Backlog::wait`] tries to write the queued operations.
const RETRY: Duration = Duration::from_millis(100);

/// A shared handle to the queues of a node's files.
#[derive(Debug, Clone)]
pub(crate) struct Backlog {
    /// The files that were opened through this backlog. `None` once it is closed.
    files: Arc<Mutex<Option<Vec<Weak<QueuedFile>>>>>,
    fatal: Fatal,
}

impl Backlog {
    pub(crate) fn new(fatal: Fatal) -> Self {
        Self { files: Arc::new(Mutex::new(Some(Vec::new()))), fatal }
    }

    /// Opens an existing database whose writes are queued while the disk is full. So opening needs
    /// no free space, even if redb must repair the file after a crash.
    pub(crate) fn open(
        &self,
        dir: &Path,
        name: &'static str,
        cache_bytes: usize,
    ) -> Result<Database, DatabaseError> {
        let file = Arc::new(QueuedFile::open(dir, name)?);
        self.files.lock().get_or_insert_default().push(Arc::downgrade(&file));
        let backend = Backend(file, self.fatal.clone());
        Database::builder().set_cache_size(cache_bytes).create_with_backend(backend)
    }

    /// Whether writes wait for space.
    pub(crate) fn is_behind(&self) -> bool {
        self.files().iter().flatten().any(|file| file.is_behind())
    }

    /// Writes as many queued operations as fit on the disk, and returns whether none is left. Any
    /// other I/O error stops the node. Blocks the calling thread.
    pub(crate) fn catch_up(&self) -> Result<bool, StorageFault> {
        let closed = || {
            StorageFault::new("the data directory", "write", "the data files are already closed")
        };
        self.files().ok_or_else(closed)?.iter().try_fold(true, |all, file| {
            let failed = |cause| self.fatal.raise(file.name, "write and sync", cause);
            Ok(file.catch_up().map_err(failed)? && all)
        })
    }

    /// Blocks until all earlier commits are durable. Fails if the node stops first.
    pub(crate) fn wait(&self) -> Result<(), StorageFault> {
        while !self.catch_up()? {
            self.fatal.get().map_or(Ok(()), Err)?;
            std::thread::sleep(RETRY);
        }
        Ok(())
    }

    /// Makes every current and future [`Backlog::wait`] fail, so that the node can stop on a full
    /// disk. The next start rebuilds from the log what was not written.
    pub(crate) fn close(&self) {
        *self.files.lock() = None;
    }

    fn files(&self) -> Option<Vec<Arc<QueuedFile>>> {
        Some(self.files.lock().as_ref()?.iter().filter_map(Weak::upgrade).collect())
    }
}
