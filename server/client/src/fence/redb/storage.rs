//! The handle to the fence's open redb database, which recovers from I/O errors.
//!
//! After an I/O error, such as a full disk, redb needs its file to be reopened. So the thread that
//! got the error *gives up* the database, and the next reader or writer opens it again. The
//! exception is a failed sync, after which the fence stays out of service: see
//! [`Storage::sync_failed`].

use super::file::{OpenError, Opener};
use crate::fence::refused::StorageFault;
use ::redb::Database;
use leasehold_util::error_chain;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// The database, shared by the writer thread and the readers.
pub(super) struct Storage {
    state: Mutex<Handle>,
    opener: Opener,
    /// Set by the file backend when a sync fails, and never reset.
    sync_failed: Arc<AtomicBool>,
    closings: AtomicU64,
}

enum Handle {
    Open(Arc<Database>),
    /// The database was dropped after an error. The next access reopens the file.
    GivenUp,
    /// The fence was shut down, and the file is not opened again.
    Closed,
}

impl Storage {
    /// Opens the database. Also returns whether the last process closed it cleanly.
    pub(super) fn open(
        opener: Opener,
        sync_failed: Arc<AtomicBool>,
    ) -> Result<(Self, bool), OpenError> {
        let (db, clean) = opener()?;
        let state = Mutex::new(Handle::Open(Arc::new(db)));
        Ok((Self { state, opener, sync_failed, closings: AtomicU64::new(0) }, clean))
    }

    /// Returns the database, and first reopens the file if it was given up. Blocks meanwhile.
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
            // Do not reopen: reads could return data from the page cache that is not on the disk.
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

    /// The error with which every call is refused once a sync has failed.
    ///
    /// The newer token of the failed commit may or may not be on the disk. It must not be admitted,
    /// because a crash could lose it. Nor may an older token, because the next process may find the
    /// newer token and admit it beside the older write.
    pub(super) fn sync_failed(&self) -> Option<StorageFault> {
        let what = "an earlier fsync of the fence file failed: check the disk and restart the \
                    process";
        self.sync_failed.load(SeqCst).then(|| StorageFault::plain(what))
    }

    /// How often the database was given up or closed. When this number rises, cached rows may be
    /// out of date: a failed commit may have reached the file, and another process may have opened
    /// the file meanwhile.
    pub(super) fn closings(&self) -> u64 {
        self.closings.load(SeqCst)
    }

    /// Drops the database after an error, so that the next access reopens the file.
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
