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
//! If the directory cannot be used, the node refuses to start and leaves the files unchanged. For
//! that, each redb file is first verified through an overlay that keeps all writes in memory,
//! including those of a crash repair. Only then is it opened for writing.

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
use leasehold_core::{Command, Header, Limits, LockTable};
use redb::Database;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Setup {
    pub(crate) dir: PathBuf,
    /// The node's id. With [`NodeConfig::AUTO_ID`], the id in the log is used, or else a random
    /// one.
    pub(crate) node: u64,
    /// The highest command version (format of log entries) that this release knows. Files that need
    /// a higher one are refused.
    pub(crate) commands: u16,
    /// The setting `--command-version-max`, which keeps the cluster's command version from rising
    /// above it.
    pub(crate) command_version_max: Option<u16>,
    /// The limits for a new, empty lock table. A table from a snapshot has its own limits.
    pub(crate) seed: Limits,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) observer: Arc<dyn LogObserver>,
    pub(crate) fatal: Fatal,
    pub(crate) sizes: Sizes,
    /// How many changes the history keeps for watchers.
    pub(crate) keep_changes: u64,
    /// How many audit records the history keeps.
    pub(crate) keep_audits: u64,
    pub(crate) history_budget: Option<history::BudgetSetup>,
    /// Finds the policy bindings that read the previous grant of a lock, so that the history keeps
    /// that record.
    pub(crate) find_readers: FindReaders,
    /// The number of log entries between two digests, the hashes of the lock table that the nodes
    /// compare. 0 turns digests off.
    pub(crate) digest_every: u64,
}

/// How much memory storage uses, and how lazily history is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// The size of redb's cache for the snapshot file. It can be small, because a snapshot is read
    /// once and in order.
    pub(crate) state_cache_bytes: usize,
    /// The size of redb's cache for the history file. It should hold the indexes, or every write
    /// must first read their pages from the disk.
    pub(crate) history_cache_bytes: usize,
    /// Bytes of durable log entries kept decoded for readers.
    pub(crate) tail_bytes: usize,
    /// Applying waits while this many history records and changes are unwritten.
    pub(crate) pending_max: usize,
    /// This many unwritten history records trigger a write.
    pub(crate) history_batch: usize,
    /// The longest delay before a history record is written.
    pub(crate) history_settle: Duration,
}

impl Sizes {
    /// Derives all sizes in fixed proportions from one memory budget, `cache_bytes`.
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
    /// A random id that was created with the log. A node that has lost its log gets a new one.
    pub(crate) incarnation: u128,
    pub(crate) log: LogStore,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) machine: StateMachine,
    pub(crate) shared: Arc<Shared>,
    pub(crate) history: History,
    /// The writes to the two redb files that wait in memory while the disk is full.
    pub(crate) backlog: Backlog,
    /// The lock on the data directory. It is the last field, so it is released only after the
    /// others have been dropped.
    pub(crate) _hold: Arc<DirLock>,
}

impl Opened {
    /// Flushes and stops the writers. Call it after Raft has stopped. Blocks the calling thread.
    pub(crate) fn close(&self) -> Result<(), StorageFault> {
        self.backlog.close();
        let log = self.log.close();
        self.history.close().and(log)
    }
}

/// Opens or creates the storage of a node. Blocks the calling thread.
pub(crate) fn open(setup: Setup) -> Result<Opened, OpenError> {
    let dir = &setup.dir;
    let hold = Arc::new(directory::take(dir)?);
    let path = |file| dir.join(file);
    Barrier::check(dir)?;
    let format = directory::ensure_files(
        dir,
        [(state::FILE, slots::create), (history::FILE, history::tables::create)],
    )?;
    // Check all files without changing them before any is opened through redb for writing. That may
    // repair a file, and a refused directory must stay unchanged.
    let marks = watermark::read(dir);
    for file in [state::FILE, history::FILE] {
        rewrite::flush_cache(&path(file), marks.as_ref().is_some_and(|marks| marks.failed))?;
    }
    let found = log_file::read(dir, format)?;
    log_file::check_command_version(dir, &found, setup.commands)?;
    let state = StateFile::read(dir, found.contents.node, setup.commands)?;
    check_command_version_max(&setup, &found, &state)?;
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
    // Save the marks before the log is started. Starting it overwrites a torn or damaged end, so
    // after a crash in between, nothing else would show that entries may have been lost.
    let unwritten = |cause| io_error(&path(watermark::FILE), "could not write the file", cause);
    let watermark = Watermark::open(dir, marks, &[log::FILE, state::FILE, history::FILE]);
    let watermark = Arc::new(watermark.map_err(unwritten)?);
    setup.fatal.set_recorder(watermark.clone());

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

/// Refuses to start if the data is below the command version [`Command::OLDEST_SERVED`], and
/// `--command-version-max` says that it must stay there.
///
/// An operator sets that maximum to be able to go back to an older release. This node would raise
/// the version all the same if it became the leader, and the older release could then not read the
/// data.
///
/// The setting is no reason to refuse if the data has already reached that version, because there
/// is no way back to protect. The same holds for an empty node, which may be replacing a member
/// with a setting that somebody forgot to remove.
fn check_command_version_max(
    setup: &Setup,
    log: &log::Found,
    state: &StateFile,
) -> Result<(), OpenError> {
    let of_snapshot = state.snapshot.as_ref().map_or(0, |(head, _)| head.command_version);
    let stored = log.contents.needs().max(of_snapshot);
    let is_old = (Command::FIRST..Command::OLDEST_SERVED).contains(&stored);
    match setup.command_version_max {
        Some(max) if is_old && max < Command::OLDEST_SERVED => Err(OpenError::HeldBack { max }),
        _ => Ok(()),
    }
}

/// A random node id of six digits, short enough to read and type. A collision is noticed, because
/// a cluster refuses an id that it has had before.
fn random_id() -> u64 {
    100_000 + (crate::runtime::random() % 900_000) as u64
}

/// Finds out which domains and bindings have a share of the history's reserve, by replaying the log
/// on a copy of the snapshot.
///
/// A start trims an oversized history before the real replay. With only the snapshot's claims, it
/// would delete records that a newer domain or binding needs.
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
        // Trim nothing by count yet. The cluster's limit is known only after the replay, and may be
        // higher than the default.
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
