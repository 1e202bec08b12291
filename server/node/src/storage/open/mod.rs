//! Opening the data directory of a node.
//!
//! ```text
//! lock          held by the process that uses the directory
//! format        the version of the layout, as text
//! log.wal       Raft log and vote; log.redb in format 1
//! watermark     how far the log has come
//! state.redb    snapshots of the lock table
//! history.redb  ended grants, changes, audit records
//! creating      present until a new directory has all its files
//! barred        if present, why no node may start here
//! ```
//!
//! An unusable directory is refused unchanged. A redb file is first verified through an overlay
//! that keeps all writes in memory, crash repair included. Only then is it opened for writing.

pub(crate) mod agreement;
pub(crate) mod directory;
mod error;
mod format1;
pub(crate) mod log_file;
pub(crate) mod probe;
mod rewrite;

#[cfg(test)]
mod agreement_tests;
#[cfg(test)]
mod migration_tests;
#[cfg(test)]
mod tests;

use crate::previous_reader::FindReaders;
use agreement::{Files, HistoryFile, StateFile};
pub(crate) use directory::DirLock;
pub use directory::FORMAT_VERSION as DATA_FORMAT;
use directory::{Barrier, Format};
pub use error::OpenError;
pub(crate) use error::io_error;

use crate::codec::SlotHead;
use crate::config::NodeConfig;
use crate::storage::backlog::Backlog;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::history::{self, Claims, History, HistorySetup};
use crate::storage::log::{self, LogObserver, LogSetup, LogStore};
use crate::storage::state::slots::{self, SlotStore};
use crate::storage::state::{self, Position, Shared, Sink, StateMachine};
use crate::storage::watermark::{self, Watermark};
use crate::types::Payload;
use leasehold_core::{Header, Limits, LockTable};
use redb::Database;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Setup {
    pub(crate) dir: PathBuf,
    /// May be [`NodeConfig::AUTO_ID`].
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
    pub(crate) history_budget: Option<history::BudgetSetup>,
    pub(crate) find_readers: FindReaders,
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

impl Sizes {
    /// All sizes grow and shrink together.
    pub(crate) fn within(cache_bytes: usize) -> Self {
        let part = cache_bytes / 11;
        Self {
            state_cache_bytes: part,
            history_cache_bytes: 8 * part,
            tail_bytes: 2 * part,
            pending_max: part / 32,
            history_batch: part / 512,
            history_settle: Duration::from_secs(5),
        }
    }
}

/// The storage of a node, ready for Raft.
#[derive(Clone)]
pub(crate) struct Opened {
    pub(crate) node: u64,
    pub(crate) incarnation: u128,
    pub(crate) log: LogStore,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) machine: StateMachine,
    pub(crate) shared: Arc<Shared>,
    pub(crate) history: History,
    pub(crate) backlog: Backlog,
    /// Declared last, so it is dropped last.
    pub(crate) _hold: Arc<DirLock>,
}

impl Opened {
    /// Flushes and stops the writers. Call it after Raft has stopped. Blocks.
    pub(crate) fn close(&self) -> Result<(), StorageFault> {
        self.backlog.close();
        let log = self.log.close();
        self.history.close().and(log)
    }
}

/// Opens or creates the storage of a node. Blocks.
pub(crate) fn open(setup: Setup) -> Result<Opened, OpenError> {
    let dir = &setup.dir;
    let hold = Arc::new(directory::take(dir)?);
    let path = |file| dir.join(file);
    Barrier::check(dir)?;
    let format = directory::ensure_files(
        dir,
        [(state::FILE, slots::create), (history::FILE, history::tables::create)],
    )?;
    // Probe all files first: opening one for writing may repair it.
    let marks = watermark::read(dir);
    for file in [state::FILE, history::FILE] {
        rewrite::flush_cache(&path(file), marks.as_ref().is_some_and(|marks| marks.failed))?;
    }
    let found = log_file::read(dir, format)?;
    log_file::check_command_version(dir, &found, setup.commands)?;
    let state = StateFile::read(dir, found.contents.node, setup.commands)?;
    let history = HistoryFile::read(dir)?;
    let node = match setup.node {
        NodeConfig::AUTO_ID => found.contents.node.unwrap_or_else(random_id),
        given => given,
    };
    let marks = Files { dir, node, log: &found, marks, state: &state, history }.check()?;

    directory::remove_old_reserve(dir);
    let mut found = log_file::migrate(dir, format, found)?;
    rewrite::stop_copy_on_write(dir, watermark::FILE);
    if rewrite::stop_copy_on_write(dir, log::FILE) {
        found = log_file::read(dir, Format::Current)?;
    }
    found.contents.vote = marks.vote;
    // Saved before the log starts, which erases the signs of a possible loss.
    let unwritten = |cause| io_error(&path(watermark::FILE), "could not write the file", cause);
    let watermark = Watermark::open(dir, marks, &[log::FILE, state::FILE, history::FILE]);
    let watermark = Arc::new(watermark.map_err(unwritten)?);
    setup.fatal.leave_to(watermark.clone());

    let (sizes, incarnation) = (&setup.sizes, found.contents.incarnation);
    let backlog = Backlog::new(setup.fatal.clone());
    let open_file = |file, cache_bytes| {
        let opened = backlog.open(dir, file, cache_bytes).map_err(redb::Error::from);
        let claimed = opened.and_then(|db| agreement::claim(&db, incarnation).map(|()| db));
        claimed.map_err(|cause| {
            io_error(&path(file), "could not open the file", io::Error::other(cause))
        })
    };
    let history = open_file(history::FILE, sizes.history_cache_bytes)?;
    let read_claims = || newest_claims(&setup, state.snapshot.as_ref(), &found);
    let history = History::start_with_claims(history, history_setup(&setup), read_claims)?;
    let log_setup = LogSetup {
        observer: Arc::clone(&setup.observer),
        fatal: setup.fatal.clone(),
        tail_bytes: sizes.tail_bytes,
        watermark: Some(Arc::clone(&watermark)),
    };
    let last = found.contents.last();
    let log = LogStore::start(found, node, log_setup).map_err(|cause| {
        io_error(&path(log::FILE), "could not start the thread that writes the WAL", cause)
    })?;
    watermark.save(|marks| (marks.end.last, marks.closed) = (last, false)).map_err(unwritten)?;
    let slots = open_file(state::FILE, sizes.state_cache_bytes)?;
    let (shared, slots) = state_store(&setup, slots, &backlog, state.snapshot);
    history.follow_claims(&shared.table.read());
    let Setup { sink, fatal, .. } = setup;
    let machine = StateMachine::new(Arc::clone(&shared), slots, history.clone(), sink, fatal);
    Ok(Opened { node, incarnation, log, watermark, machine, shared, history, backlog, _hold: hold })
}

/// Short enough to read and type. A cluster refuses an id that it has had.
fn random_id() -> u64 {
    100_000 + (crate::runtime::random() % 900_000) as u64
}

/// Replays the log on a copy of the state, because a start fits the history to its budget before the
/// real replay.
fn newest_claims(
    setup: &Setup,
    snapshot: Option<&(SlotHead, LockTable)>,
    log: &log::Found,
) -> io::Result<Claims> {
    let mut table =
        snapshot.map_or_else(|| LockTable::new(setup.seed.clone()), |(_, table)| table.clone());
    let last = snapshot.and_then(|(head, _)| head.meta.last_log_id);
    log.walk(last.map_or(0, |id| id.index + 1), |entry| {
        if let Payload::Normal(batch) = entry.payload {
            let header = Header { term: entry.log_id.leader_id.term, at_ms: batch.at_ms };
            table.apply(header, &batch.commands);
        }
    })?;
    Ok(Claims::of(&table))
}

fn history_setup(setup: &Setup) -> HistorySetup {
    let sizes = &setup.sizes;

    HistorySetup {
        fatal: setup.fatal.clone(),
        pending_max: sizes.pending_max,
        batch: sizes.history_batch,
        settle: sizes.history_settle,
        // The cluster's limit is known only after the replay, and may exceed the default.
        keep: u64::MAX,
        keep_changes: setup.keep_changes,
        keep_audits: setup.keep_audits,
        budget: setup.history_budget.clone(),
        find_readers: setup.find_readers,
    }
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
