//! Opening the data directory of a node.
//!
//! ```text
//! lock          held by the process that uses the directory
//! format        the version of the layout, as text
//! log.wal       Raft log and vote; log.redb in format 1
//! state.redb    snapshots of the lock table
//! history.redb  ended grants, changes, audit records
//! creating      present until a new directory has all its files
//! barred        if present, why no node may start here
//! ```
//!
//! An unusable directory is refused unchanged. A redb file is first verified through an overlay that
//! keeps all writes in memory, crash repair included. Only then is it opened for writing.

pub(crate) mod directory;
mod format1;
pub(crate) mod log_file;
pub(crate) mod probe;

#[cfg(test)]
mod migration_tests;
#[cfg(test)]
mod tests;

use crate::types::Outdated;
use directory::Barrier;
pub(crate) use directory::DirHold;
pub use directory::FORMAT_VERSION as DATA_FORMAT;

use crate::codec::SlotHead;
use crate::storage::backlog::Backlog;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::history::{self, History, HistorySetup};
use crate::storage::log::{self, LogObserver, LogSetup, LogStore};
use crate::storage::state::slots::{self, SlotStore};
use crate::storage::state::{self, Position, Shared, Sink, StateMachine};
use leasehold_core::{Limits, LockTable};
use redb::Database;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Setup {
    pub(crate) dir: PathBuf,
    pub(crate) node: u64,
    /// The highest version of commands that it knows.
    pub(crate) commands: u16,
    /// The limits of a table that starts empty. Later ones are part of the table.
    pub(crate) seed: Limits,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) observer: Arc<dyn LogObserver>,
    pub(crate) fatal: Fatal,
    pub(crate) sizes: Sizes,
    /// Changes retained for watchers.
    pub(crate) keep_changes: u64,
    /// Audit records retained.
    pub(crate) keep_audits: u64,
    /// Entries from one digest of the state to the next; 0 for none.
    pub(crate) digest_every: u64,
}

/// How much memory storage uses, and how lazily history is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// Bytes that redb caches of snapshots: they are read once and in order.
    pub(crate) state_cache_bytes: usize,
    /// Bytes that redb caches of the history. The indexes must fit, or writes have to read pages.
    pub(crate) history_cache_bytes: usize,
    /// Bytes of durable log entries kept decoded for readers.
    pub(crate) tail_bytes: usize,
    /// See [`HistorySetup`] for this field and the next two.
    pub(crate) pending_max: usize,
    pub(crate) history_batch: usize,
    pub(crate) history_settle: Duration,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            state_cache_bytes: 16 << 20,
            history_cache_bytes: 128 << 20,
            tail_bytes: 32 << 20,
            pending_max: 524_288,
            history_batch: 32_768,
            history_settle: Duration::from_secs(5),
        }
    }
}

/// The storage of a node, ready for Raft.
#[derive(Clone)]
pub(crate) struct Opened {
    pub(crate) incarnation: u128,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) shared: Arc<Shared>,
    pub(crate) history: History,
    pub(crate) backlog: Backlog,
    /// Declared last, so it is dropped last.
    pub(crate) _hold: Arc<DirHold>,
}

impl Opened {
    /// Flushes and stops the writers. Call it after Raft has stopped. Blocks.
    pub(crate) fn close(&self) -> Result<(), StorageFault> {
        self.backlog.close();
        let log = self.log.close();
        self.history.close().and(log)
    }
}

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file operation failed.
    #[error("{}: {doing}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation.
        doing: &'static str,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// The path or one of its ancestors is a file.
    #[error("{} is a file, not a directory", path.display())]
    NotADirectory {
        /// The file.
        path: PathBuf,
    },
    /// Another process has locked the directory.
    #[error("{}: another process uses this data directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The format version is unknown.
    #[error(
        "{}: the data directory has format {found}; this binary reads format {reads}. \
         Nothing was changed",
        path.display()
    )]
    Format {
        /// The directory.
        path: PathBuf,
        /// The format that it has.
        found: String,
        /// The newest format that this binary reads.
        reads: u32,
    },
    /// A newer release wrote commands that this one does not know.
    #[error(
        "{}: this file takes a binary that knows commands of version {}, and this one knows them \
         up to version {}. Start a newer release on this directory. Nothing was changed",
        path.display(), outdated.needs, outdated.knows
    )]
    Outdated {
        /// The file.
        path: PathBuf,
        /// The needed and the known version.
        outdated: Outdated,
    },
    /// A barrier file forbids starting.
    #[error("{}: nobody may start on this data directory: {why}", path.display())]
    Barred {
        /// The barrier file.
        path: PathBuf,
        /// Its content.
        why: String,
    },
    /// There are data files but no format file.
    #[error("{}: there are data files and no format file beside them. Nothing was changed", path.display())]
    NoFormat {
        /// The directory.
        path: PathBuf,
    },
    /// One of the data files is missing.
    #[error("{}: the file is missing, and others of this node are there. Nothing was changed", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// Another node's files.
    #[error(
        "{}: these are the files of node {found}, and this is node {asked}. Nothing was changed",
        path.display()
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node id in the files.
        found: u64,
        /// The configured node id.
        asked: u64,
    },
    /// A file is damaged, or is not one of ours.
    #[error("{}: the file cannot be used: {what}. Nothing was changed", path.display())]
    Refused {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
        /// The underlying error.
        #[source]
        cause: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// The storage failed while it was started.
    #[error(transparent)]
    Start(#[from] StorageFault),
}

/// Opens or creates the storage of a node. Blocks.
pub(crate) fn open(setup: Setup) -> Result<Opened, OpenError> {
    let hold = Arc::new(directory::take(&setup.dir)?);
    let path = |file| setup.dir.join(file);
    Barrier::check(&setup.dir)?;
    let format = directory::ensure_files(
        &setup.dir,
        [(state::FILE, slots::create), (history::FILE, history::tables::create)],
    )?;
    // Probe all files first: opening one for writing may repair it.
    let found = log_file::read(&setup.dir, format)?;
    if let Some(node) = found.contents.node.filter(|node| *node != setup.node) {
        return Err(OpenError::OtherNode {
            path: setup.dir.clone(),
            found: node,
            asked: setup.node,
        });
    }
    let loaded = load_snapshot(&setup.dir, found.contents.needs(), setup.commands)?;
    directory::remove_old_reserve(&setup.dir);
    let found = log_file::migrate(&setup.dir, format, found)?;

    let sizes = &setup.sizes;
    let backlog = Backlog::new(setup.fatal.clone());
    let open_file = |file, cache_bytes| {
        let opened = backlog.open(&setup.dir, file, cache_bytes);
        opened.map_err(|cause| probe::refused(&path(file), "redb cannot open it", cause))
    };
    let history = history_store(&setup, open_file(history::FILE, sizes.history_cache_bytes)?)?;
    let log_setup = LogSetup {
        observer: Arc::clone(&setup.observer),
        fatal: setup.fatal.clone(),
        tail_bytes: sizes.tail_bytes,
    };
    let incarnation = found.contents.incarnation;
    let log = LogStore::start(found, setup.node, log_setup)
        .map_err(|cause| io_error(&path(log::FILE), "could not start its writer", cause))?;
    let slots = open_file(state::FILE, sizes.state_cache_bytes)?;
    let (shared, slots) = state_store(&setup, slots, &backlog, loaded);
    let Setup { sink, fatal, .. } = setup;
    let machine = StateMachine::new(Arc::clone(&shared), slots, history.clone(), sink, fatal);
    Ok(Opened { incarnation, log, machine, shared, history, backlog, _hold: hold })
}

/// Loads the snapshot, if any, without changing a file. Refuses a log or snapshot with commands
/// above version `knows`, and a history that does not match the snapshot.
pub(crate) fn load_snapshot(
    dir: &Path,
    log_needs: u16,
    knows: u16,
) -> Result<Option<(SlotHead, LockTable)>, OpenError> {
    let outdated = |file, needs| OpenError::Outdated {
        path: dir.join(file),
        outdated: Outdated { needs, knows },
    };
    if log_needs > knows {
        return Err(outdated(log::FILE, log_needs));
    }
    let loaded = probe::probe(&dir.join(state::FILE), |db| slots::load_known(db, knows))?
        .map_err(|needs| outdated(state::FILE, needs))?;
    let path = dir.join(history::FILE);
    let complete_upto = probe::probe(&path, history::tables::check)?;
    let last = loaded.as_ref().and_then(|(head, _)| head.meta.last_log_id);
    let snapshot = last.map_or(0, |id| id.index);
    // A snapshot becomes valid only after the history is durable up to it. The log before it may
    // be purged, so nothing could complete a shorter history.
    if complete_upto >= snapshot {
        return Ok(loaded);
    }
    let what = format!(
        "it ends at log entry {complete_upto}, and the snapshot at {snapshot}: it is damaged, or older than the other files"
    );
    Err(OpenError::Refused { path, what, cause: None })
}

fn history_store(setup: &Setup, db: Database) -> Result<History, StorageFault> {
    let sizes = &setup.sizes;
    History::start(
        db,
        HistorySetup {
            fatal: setup.fatal.clone(),
            pending_max: sizes.pending_max,
            batch: sizes.history_batch,
            settle: sizes.history_settle,
            keep: setup.seed.history_max,
            keep_changes: setup.keep_changes,
            keep_audits: setup.keep_audits,
        },
    )
}

fn state_store(
    setup: &Setup,
    db: Database,
    backlog: &Backlog,
    loaded: Option<(SlotHead, LockTable)>,
) -> (Arc<Shared>, Arc<SlotStore>) {
    let (head, table) = loaded.unzip();
    let position = head.as_ref().map_or_else(Position::default, |head: &SlotHead| Position {
        last: head.meta.last_log_id,
        membership: head.meta.last_membership.clone(),
    });
    let table = table.unwrap_or_else(|| LockTable::new(setup.seed.clone()));
    let slots = SlotStore::new(db, head, setup.fatal.clone()).with_backlog(backlog.clone());
    let shared = Shared::new(table, position).with_digests(setup.digest_every);
    (Arc::new(shared), Arc::new(slots))
}

fn io_error(path: &Path, doing: &'static str, cause: io::Error) -> OpenError {
    OpenError::Io { path: path.to_owned(), doing, cause }
}
