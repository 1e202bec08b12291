//! A file backend for the redb database that hides a full disk from it, because redb is unusable
//! after an I/O error.
//!
//! From the first write that does not fit, all writes and syncs are queued in memory, and reads see
//! the file as if they had been made. `catch_up` replays the queue in order when there is space. So
//! the file on disk always looks as after a crash, from which redb can recover. The parent module
//! states the invariants B1 to B3.

use crate::storage::fatal::Fatal;
use crate::storage::overlay::Overlay;
use parking_lot::{Mutex, RwLock};
use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

/// If more bytes than this are queued for one file, its next write fails, which stops the node.
/// This is about the history of two million grants.
const QUEUE_BYTES_MAX: usize = 1 << 30;

#[derive(Debug)]
enum Step<'a> {
    Write(u64, Cow<'a, [u8]>),
    SetLen(u64),
    Sync,
}

impl Step<'_> {
    fn apply(&self, target: &impl StorageBackend) -> io::Result<()> {
        match self {
            Self::Write(offset, data) => target.write(*offset, data)?,
            Self::SetLen(len) => target.set_len(*len)?,
            Self::Sync => target.sync_data()?,
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Queue {
    steps: VecDeque<Step<'static>>,
    /// The bytes queued since the queue was last empty. Steps that have been replayed still count,
    /// because the overlay keeps their data until the queue is empty.
    bytes: usize,
    /// Whether the file has failed or was closed. No further operation may reach it then.
    ended: bool,
}

#[derive(Debug)]
pub(super) struct QueuedFile {
    pub(super) name: &'static str,
    file: File,
    disk: FileBackend,
    /// The operations that wait for space. This lock is held during each change of the file.
    /// Readers do not take it, so a slow sync does not delay them.
    queue: Mutex<Queue>,
    /// The content that the file will have after the queued steps, which is what redb must read.
    /// `None` while nothing is queued.
    overlay: RwLock<Option<Overlay>>,
    /// Makes operations fail, after this many more have succeeded.
    #[cfg(test)]
    pub(super) fault: Mutex<Option<(usize, ErrorKind)>>,
}

impl QueuedFile {
    pub(super) fn open(dir: &Path, name: &'static str) -> Result<Self, DatabaseError> {
        let file = File::options().read(true).write(true).open(dir.join(name))?;
        Ok(Self {
            name,
            disk: FileBackend::new(file.try_clone()?),
            file,
            queue: Mutex::default(),
            overlay: RwLock::default(),
            #[cfg(test)]
            fault: Mutex::default(),
        })
    }

    pub(super) fn is_behind(&self) -> bool {
        self.overlay.read().is_some()
    }

    /// Applies the queued steps to the file in order, until the disk is full again. Returns whether
    /// the queue is now empty.
    pub(super) fn catch_up(&self) -> io::Result<bool> {
        if !self.is_behind() {
            return Ok(true);
        }
        let queue = &mut *self.queue.lock();
        while let Some(step) = queue.steps.front() {
            if queue.ended || !self.try_step(step).inspect_err(|_| queue.ended = true)? {
                return Ok(false);
            }
            queue.steps.pop_front();
        }
        (queue.steps, queue.bytes) = Default::default();
        // The variable keeps the overlay until the lock is released, so that readers do not wait
        // while its memory is freed.
        let _written = self.overlay.write().take();
        Ok(true)
    }

    fn change(&self, step: Step<'_>) -> io::Result<()> {
        let mut queue = self.queue.lock();
        if queue.ended {
            return Err(io::Error::other("an earlier write failed"));
        }
        if queue.bytes > QUEUE_BYTES_MAX {
            return Err(ErrorKind::StorageFull.into());
        }
        if queue.steps.is_empty() && self.try_step(&step)? {
            return Ok(());
        }
        match &mut *self.overlay.write() {
            Some(overlay) => step.apply(overlay)?,
            none => step.apply(none.insert(Overlay::new(self.file.try_clone()?)?))?,
        }
        let step = match step {
            Step::Write(offset, data) => {
                queue.bytes += data.len();
                Step::Write(offset, data.into_owned().into())
            }
            Step::SetLen(len) => Step::SetLen(len),
            Step::Sync => Step::Sync,
        };
        queue.steps.push_back(step);
        Ok(())
    }

    /// Applies `step` to the file. Returns `false` if the disk is full, in which case a part may
    /// have been written and the step can be repeated. A failed sync is always an error (B3).
    fn try_step(&self, step: &Step<'_>) -> io::Result<bool> {
        let Err(error) = self.apply(step) else { return Ok(true) };
        let full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        if full && !matches!(step, Step::Sync) { Ok(false) } else { Err(error) }
    }

    fn apply(&self, step: &Step<'_>) -> io::Result<()> {
        #[cfg(test)]
        if let Some((left, kind)) = &mut *self.fault.lock()
            && !(matches!(step, Step::Sync) && *kind == ErrorKind::StorageFull)
        {
            *left = left.checked_sub(1).ok_or(*kind)?;
        }
        step.apply(&self.disk)
    }
}

#[derive(Debug)]
pub(super) struct Backend(pub(super) Arc<QueuedFile>, pub(super) Fatal);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.overlay.read().as_ref().map_or_else(|| self.0.disk.len(), Overlay::len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        match &*self.0.overlay.read() {
            Some(overlay) => overlay.read(offset, out),
            None => self.0.disk.read(offset, out),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.change(Step::SetLen(len))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        // Raise the fault here, and do not leave it to redb's caller: redb also syncs when it opens
        // a file or is dropped.
        let failed = |cause| self.1.raise(self.0.name, "write and sync", cause).to_io();
        Ok(self.0.change(Step::Sync).map_err(failed)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.change(Step::Write(offset, data.into()))?)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.queue.lock().ended = true;
        self.0.disk.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.disk.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.disk.unlock_range(start, end)
    }
}
