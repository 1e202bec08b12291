//! Fences that keep the highest token of each resource (T_max) on disk, in the database redb.
//!
//! [`RedbFence`] has a file of its own, and protects storage that is somewhere else. One thread
//! makes all changes to that file, so that concurrent changes share a sync. If the data is itself
//! in a redb file, use [`guard`] and [`seal`] instead, which check the token inside the caller's
//! transaction.
//!
//! | file | holds |
//! | --- | --- |
//! | `guard` | the check inside the caller's transaction |
//! | `writer` | the thread that commits changes in batches |
//! | `storage` | the open database, which is reopened after an I/O error |
//! | `file` | creating and opening the file |
//! | `tables` | the layout of the tables |
//! | `watched` | detecting a failed sync |

mod file;
mod guard;
mod storage;
mod tables;
#[cfg(test)]
mod tests;
mod watched;
mod writer;

pub use file::OpenError;
pub use guard::{guard, seal};

use super::counts::Counts;
use super::engine::{Engine, Store};
use super::lanes::{Aim, Job, Pass};
use super::options::{Options, Stats};
use super::refused::{Refused, StorageFault};
use super::row::Row;
use super::{Fence, Usage};
use ::redb::ReadableDatabase;
use file::Opener;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use storage::Storage;
use tokio::sync::oneshot;
use writer::{Message, Writer};

/// A fence that keeps T_max in a redb file. A token is on disk before its write is admitted.
///
/// New tokens that arrive together share one sync, and a token that was seen before needs no disk
/// write. Only one process can have the file open. Clones share the fence.
///
/// ```
/// use leasehold_client::fence::{Fence, Options, RedbFence, Usage};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let path = dir.path().join("fence.redb");
/// let fence = RedbFence::open(&path, Options::default())?;
/// if !fence.was_closed_cleanly() {
///     // Writes that the last process let through may still be executed somewhere.
///     fence.hold_newer_for(Duration::from_secs(30));
/// }
/// fence.seal("invoice/42", 34).await?;
/// let pass = fence.admit("invoice/42", 34, Usage::Many).await?;
/// // ... the write ...
/// drop(pass);
/// fence.close().await?;
///
/// let fence = RedbFence::open(&path, Options::default())?;
/// assert!(fence.was_closed_cleanly());
/// assert_eq!(fence.highest("invoice/42").await?, Some(34));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct RedbFence(Arc<Engine<File>>);

/// Why a fence is not marked as closed cleanly.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CloseError {
    /// Writes may be in flight. The fence is closed, and the file is marked as unclean.
    #[error("{}", unclean(*in_flight))]
    Unclean {
        /// The number of passes that were not yet dropped. It is 0 if the only reason is that the
        /// period of [`RedbFence::hold_newer_for`] was not over.
        in_flight: u64,
    },
    /// The record of the clean close could not be written to disk.
    #[error("the fence could not be closed cleanly")]
    Storage(#[source] StorageFault),
}

fn unclean(in_flight: u64) -> String {
    match in_flight {
        0 => "the fence was closed while writes of an earlier process could still be in flight"
            .into(),
        1 => "the fence was closed while 1 write was in flight".into(),
        more => format!("the fence was closed while {more} writes were in flight"),
    }
}

/// The [`Store`] behind a [`RedbFence`]. It reads on tokio's blocking threads, and sends changes to
/// the writer thread.
struct File {
    storage: Arc<Storage>,
    /// The channel to the writer thread. `drop` closes it, which ends that thread.
    messages: Option<mpsc::Sender<Message>>,
    writer: Option<JoinHandle<()>>,
    was_clean: bool,
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("File").field("was_clean", &self.was_clean).finish_non_exhaustive()
    }
}

impl RedbFence {
    /// Opens or creates the file in an existing directory. Blocks while it reads the whole file.
    pub fn open(path: impl AsRef<Path>, options: Options) -> Result<Self, OpenError> {
        let path = path.as_ref();
        file::ensure(path)?;
        let sync_failed = Arc::new(AtomicBool::new(false));
        let opener = file::opener(path, Arc::clone(&sync_failed));
        Self::start(path, options, opener, sync_failed)
    }

    fn start(
        path: &Path,
        options: Options,
        opener: Opener,
        sync_failed: Arc<AtomicBool>,
    ) -> Result<Self, OpenError> {
        let (storage, was_clean) = Storage::open(opener, sync_failed)?;
        let (storage, counts) = (Arc::new(storage), Arc::new(Counts::default()));
        let (messages, received) = mpsc::channel();
        let writer = Writer {
            storage: Arc::clone(&storage),
            counts: Arc::clone(&counts),
            resources_max: options.resources_max.max(1),
        };
        writer.init_gauges();
        let writer = thread::Builder::new()
            .name("leasehold-fence".into())
            .spawn(move || writer.run(&received))
            .map_err(|cause| {
                file::io_error(path, "could not start the thread that writes the fence file", cause)
            })?;
        let (messages, writer) = (Some(messages), Some(writer));
        let file = File { storage, messages, writer, was_clean };
        Ok(Self(Arc::new(Engine::new(options, counts, file))))
    }

    /// Whether the last process called [`RedbFence::close`] with no write in flight. True for a new
    /// file.
    #[must_use]
    pub fn was_closed_cleanly(&self) -> bool {
        self.0.store.was_clean
    }

    /// Makes newer tokens wait for `span`. Call it after an unclean close, when writes that the
    /// last process admitted may still be running in the storage.
    ///
    /// A newer token is recorded at once, and then waits. A resource's current holder, whose token
    /// is T_max, can go on writing, unless that token was itself still waiting for older writes
    /// when the last process ended.
    pub fn hold_newer_for(&self, span: Duration) {
        self.0.lanes.hold(span);
    }

    /// The fence's current counters and gauges.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.0.stats()
    }

    /// The highest durable token of any resource, if any.
    ///
    /// Use it only to check whether a token is plausible. It does not show that a token is stale.
    pub async fn highest_of_all(&self) -> Result<Option<u64>, StorageFault> {
        self.0.store.read(tables::highest).await
    }

    /// Refuses new and waiting calls, and marks the file as closed cleanly. Dropping the fence does
    /// not set that mark.
    ///
    /// # Errors
    /// [`CloseError::Unclean`] if a pass is live or [`RedbFence::hold_newer_for`] is active. The
    /// file is then closed without the mark.
    pub async fn close(&self) -> Result<(), CloseError> {
        let (in_flight, held) = self.0.lanes.close();
        let clean = in_flight == 0 && !held;
        let (closed, answer) = oneshot::channel();
        self.0.store.send(Message::Close { clean, closed });
        let gone = || Err(StorageFault::plain("the fence has already been shut down"));
        answer.await.unwrap_or_else(|_| gone()).map_err(CloseError::Storage)?;
        if clean { Ok(()) } else { Err(CloseError::Unclean { in_flight }) }
    }
}

impl Fence for RedbFence {
    async fn seal(&self, resource: &str, token: u64) -> Result<Option<u64>, Refused> {
        self.0.seal(resource, token).await
    }

    async fn admit(&self, resource: &str, token: u64, usage: Usage) -> Result<Pass, Refused> {
        self.0.admit(resource, token, Aim::from(usage)).await
    }

    async fn highest(&self, resource: &str) -> Result<Option<u64>, Refused> {
        self.0.highest(resource).await
    }
}

impl File {
    /// Reads the durable state on a blocking thread.
    async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&::redb::ReadTransaction) -> Result<T, ::redb::Error> + Send + 'static,
    ) -> Result<T, StorageFault> {
        const READING: &str = "the fence could not read its file";
        let storage = Arc::clone(&self.storage);
        let read = tokio::task::spawn_blocking(move || {
            let db = storage.database()?;
            let read = || -> Result<T, ::redb::Error> { look(&db.begin_read()?) };
            read().map_err(|cause| {
                storage.give_up();
                StorageFault::new(READING, cause)
            })
        });
        read.await.map_err(|cause| StorageFault::new(READING, cause))?
    }

    fn send(&self, message: Message) {
        if let Some(messages) = &self.messages {
            // If the writer has ended, the message is dropped, which fails the call that waits for
            // it.
            drop(messages.send(message));
        }
    }
}

impl Store for File {
    async fn load(&self, resource: &str) -> Result<Row, StorageFault> {
        let resource = resource.to_owned();
        self.read(move |txn| tables::read(txn, &resource)).await
    }

    fn failed(&self) -> Option<StorageFault> {
        self.storage.sync_failed()
    }

    fn epoch(&self) -> u64 {
        self.storage.closings()
    }

    fn submit(&self, job: Job) {
        self.send(Message::Change(job));
    }
}

impl Drop for File {
    fn drop(&mut self) {
        drop(self.messages.take());
        if let Some(writer) = self.writer.take() {
            // Wait until the writer has finished its queued changes and closed the file, so that
            // the caller can open the file again at once.
            drop(writer.join());
        }
    }
}
