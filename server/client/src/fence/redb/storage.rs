//! The open database, and opening it again after a failure.

use super::file::{OpenError, Opener};
use crate::fence::refused::StorageFault;
use ::redb::Database;
use leasehold_util::error_chain;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// Shared by the writer and the readers.
pub(super) struct Storage {
    state: Mutex<Handle>,
    opener: Opener,
    sync_failed: Arc<AtomicBool>,
    closings: AtomicU64,
}

enum Handle {
    Open(Arc<Database>),
    /// After a failure. The next access reopens the file.
    GivenUp,
    Closed,
}

impl Storage {
    /// Also returns whether the database was closed cleanly.
    pub(super) fn open(
        opener: Opener,
        sync_failed: Arc<AtomicBool>,
    ) -> Result<(Self, bool), OpenError> {
        let (db, clean) = opener()?;
        let state = Mutex::new(Handle::Open(Arc::new(db)));
        Ok((Self { state, opener, sync_failed, closings: AtomicU64::new(0) }, clean))
    }

    /// The database. Blocks while it is opened again.
    pub(super) fn database(&self) -> Result<Arc<Database>, StorageFault> {
        let mut state = self.state.lock();
        match &*state {
            Handle::Open(db) => return Ok(Arc::clone(db)),
            Handle::Closed => {
                return Err(StorageFault::plain(
                    "the fence has been shut down, and refuses every token",
                ));
            }
            Handle::GivenUp => {}
        }
        if let Some(fault) = self.sync_failed() {
            // Reads may now return data that is not durable.
            return Err(fault);
        }
        let opened = (self.opener)();
        let (db, _) = opened.map_err(|cause| {
            StorageFault::new("the fence could not reopen its file", error_chain(&cause))
        })?;
        let db = Arc::new(db);
        *state = Handle::Open(Arc::clone(&db));
        Ok(db)
    }

    /// After a failed sync, a newer token may or may not be on disk. So neither it nor an older one
    /// may pass.
    pub(super) fn sync_failed(&self) -> Option<StorageFault> {
        let what = "an earlier fsync of the fence file failed: check the disk and restart the \
                    process";
        self.sync_failed.load(SeqCst).then(|| StorageFault::plain(what))
    }

    /// How often the database was given up or closed. A row that was read before may be outdated:
    /// a failed commit may have reached the file, and another process may have opened the file.
    pub(super) fn closings(&self) -> u64 {
        self.closings.load(SeqCst)
    }

    /// After an I/O error, redb needs the file reopened.
    pub(super) fn give_up(&self) {
        let mut state = self.state.lock();
        self.closings.fetch_add(1, SeqCst);
        if matches!(*state, Handle::Open(_)) {
            *state = Handle::GivenUp;
        }
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        self.closings.fetch_add(1, SeqCst);
        *state = Handle::Closed;
    }
}
