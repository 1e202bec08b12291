//! The steps that a restore and a recovery share: choosing the token floor, and writing the files
//! of a new cluster that starts from an existing lock table.
//!
//! The old cluster may have granted locks after its data was saved. So the new cluster issues only
//! tokens above a *token floor*, and grants nothing for a time that the operator chooses, so that
//! those locks run out first. The floor is recorded in a small file, the *note*, so that a later
//! restore can choose a higher one.
//!
//! The new Raft log is empty, and the table is stored as a snapshot. The node is the only member,
//! so it leads as soon as it starts. It gets a new *incarnation*, the random id of a data
//! directory, so that nobody mistakes it for a member of the old cluster.

use super::floor_note;
use super::read::BackupError;
use crate::cluster_id::Lineage;
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::storage::history::{self, Effects, History, HistorySetup};
use crate::storage::log::{self, Image};
use crate::storage::open::{OpenError, agreement, directory, io_error};
use crate::storage::state::{self, slots};
use crate::token_floor::clock_floor;
use crate::token_jump::TokenJump;
use crate::types::{CommittedLeader, LogId, Member, Membership, SnapshotMeta, StoredMembership};
use leasehold_core::restore::{FLOOR_MAX, JUMP, RestoreError, UsedFloor};
use leasehold_core::{LockTable, Restore};
use redb::Database;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const NO_NOTE: &str = "a restore from a pipe neither reads nor writes the file that records the \
    last token floor. If you restore this data again, from this backup or any other, give \
    --fence-url URL, or --token-floor N above every token issued before or since this restore; \
    otherwise tokens may be issued twice";

/// The size of each database's cache. redb's default is a gigabyte, but a restore must fit into the
/// memory limit of the smallest node.
const CACHE_BYTES: usize = 8 << 20;

/// The most jobs that a restore names, so that its other output stays on the screen.
const JOBS_LISTED_MAX: usize = 20;

/// How a restore chooses the token floor. New tokens are above the floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloorChoice {
    /// Exactly this floor.
    At(u64),
    /// Above `seen`, and above any token that the old cluster can have issued since.
    Auto {
        /// The highest token found in the databases that the locks protect (`--fence-url`).
        seen: u64,
    },
}

/// The result of a restore or recovery. Its fields are the JSON output of the two commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Restored {
    /// The new cluster, as 32 hexadecimal digits.
    pub cluster_id: String,
    /// The id of its only node.
    pub node: u64,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Every new token is above this one.
    pub token_floor: u64,
    /// The newest token that was on record.
    pub last_token: u64,
    /// The revision, which is the sequence number of the last change, before the restore.
    #[serde(serialize_with = "as_text")]
    pub revision_before: u64,
    /// The revision after the restore.
    #[serde(serialize_with = "as_text")]
    pub revision: u64,
    /// How long the node grants nothing after its start, in milliseconds.
    #[serde(rename = "hold_ms")]
    pub pause_ms: u64,
    /// Grants that were live and have ended.
    pub grants_ended: usize,
    /// Leases that were open and have ended.
    pub leases_ended: usize,
    /// Waiters that were removed from their queues.
    pub waiters_dropped: usize,
    /// The first few jobs that have a period, each with its newest period on record. Any later run
    /// is forgotten, so its period can run again.
    pub job_periods: BTreeMap<String, String>,
    /// The number of all jobs that have a period.
    pub job_periods_total: usize,
    /// Where a recovery moved the old files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_before: Option<PathBuf>,
    /// Warnings about the floor, for the operator.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

fn as_text<S: Serializer>(revision: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(revision)
}

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreFailed {
    /// The backup cannot be used.
    #[error("{}", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        cause: BackupError,
    },
    /// The target directory is not empty.
    #[error(
        "{}: the directory is not empty. A restore never overwrites data: move its \
         files elsewhere, or name a new directory",
        path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// The directory has no data to recover.
    #[error("{}: no node has run on this data directory, so there is nothing to recover", path.display())]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// The data no longer tells the cluster's settings, and the operator has not accepted that.
    #[error(
        "{}: neither a snapshot nor the start of the Raft log is usable, so a recovered cluster \
         would have no policies, credentials, domains or limits, and would grant what they forbid",
        path.display()
    )]
    SettingsLost {
        /// The directory.
        path: PathBuf,
    },
    /// An earlier floor was noted, and no automatic floor can be put above it.
    #[error(
        "{}: this file records the token floor of an earlier restore or recovery, and cannot be \
         used to choose the next floor",
        path.display()
    )]
    FloorNote {
        /// The note.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        cause: io::Error,
    },
    /// The token floor or the revision is out of range.
    #[error(transparent)]
    Rule(#[from] RestoreError),
    /// The directory cannot be used, or a file operation failed.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A new file cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// The database cannot create a file.
    #[error(
        "{}: this database file of the new data directory could not be created",
        path.display()
    )]
    Database {
        /// The file.
        path: PathBuf,
        /// The database's error.
        #[source]
        cause: Box<redb::Error>,
    },
    /// The backup's history is invalid.
    #[error("the lock history in the backup cannot be imported")]
    History(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl FloorChoice {
    /// Chooses the token floor and the new cluster's id, and checks that the table can be restored
    /// with them. Also returns warnings for the operator.
    ///
    /// The floor is written to the file `note` here, before any node can start with it. `note` is
    /// `None` for a backup that comes from a pipe, which has no directory for that file.
    pub(super) fn plan(
        self,
        table: &LockTable,
        pause_ms: u64,
        note: Option<&Path>,
    ) -> Result<(Restore, Vec<String>), RestoreFailed> {
        let now_ms = runtime::system_clock_ms();
        let noted = note.map_or(Ok(None), floor_note::read);
        let is_private = noted.as_ref().is_err_and(floor_note::is_private);
        let (token_floor, used) = match self {
            // An explicit floor works even if the note is unreadable. Otherwise a damaged note
            // would block every restore.
            Self::At(floor) => (floor, noted.unwrap_or(None)),
            Self::Auto { seen } => {
                let used = noted?;
                let above_used = used.map_or(0, |used| used.next(now_ms));
                if let Some(note) = note
                    && above_used > FLOOR_MAX
                {
                    let cause = io::Error::other(
                        "a floor above the recorded one leaves no room below the token limit of \
                         2^53",
                    );
                    return Err(RestoreFailed::FloorNote { path: note.to_owned(), cause });
                }
                // The old cluster may have issued tokens above `seen` that no storage has seen yet.
                // So if `seen` is above the table's last token, count the automatic margin from
                // `seen`.
                let unrecorded = seen.saturating_sub(table.last_token().0);
                let above_data = table.auto_token_floor(now_ms)?.saturating_add(unrecorded);
                // If the old cluster had a cold start after the data was saved, its tokens jumped
                // to the floor that follows the wall clock. Stay above that floor, with a margin in
                // case the old cluster's clock was ahead.
                let above_clock = clock_floor(now_ms) + JUMP;
                (above_data.max(above_clock).max(above_used), used)
            }
        };
        // The initial setting of the token jump is encoded in the cluster id. Data that has lost
        // the id gets the default.
        let token_jump =
            if table.cluster().is_some() { TokenJump::of(table) } else { TokenJump::On };
        let cluster = token_jump.new_cluster_id(Lineage::child_of(table.cluster()));
        let restore = Restore { cluster, token_floor, now_ms, pause_ms };
        // Try the restore on a copy, so that a floor which is out of range is never noted.
        table.clone().restore(&restore)?;

        let Some(note) = note else { return Ok((restore, vec![NO_NOTE.to_owned()])) };
        let (mut warnings, path) = (Vec::new(), note.display());
        // Do not replace a note that this user cannot read. It may record a higher floor, which the
        // next restore would then miss.
        if is_private {
            warnings.push(format!(
                "this user may not read {path}, which records the last token floor, so the new \
                 floor is neither checked against it nor recorded. At the next restore or \
                 recovery, give --fence-url URL, or --token-floor N above every token that this \
                 cluster has issued"
            ));
            return Ok((restore, warnings));
        }
        match used {
            Some(UsedFloor { floor, .. }) if token_floor <= floor => warnings.push(format!(
                "the token floor {token_floor} is not above {floor}, which was used before by a \
                 restore or recovery (recorded in {path}): if that cluster granted locks, tokens \
                 may be issued twice"
            )),
            None if self == (Self::Auto { seen: 0 }) => warnings.push(format!(
                "no earlier token floor is noted in {path}. If this data was already restored or \
                 recovered elsewhere, only this machine's clock keeps the new tokens above those \
                 of that cluster: in that case run this command again with --fence-url URL or \
                 --token-floor N (a restore needs an empty directory again)"
            )),
            _ => {}
        }
        let highest = UsedFloor {
            floor: used.map_or(0, |used| used.floor).max(token_floor),
            at_ms: used.map_or(0, |used| used.at_ms).max(now_ms),
        };
        // Backups are often mounted read-only, which must not stop a restore.
        if let Err(cause) = floor_note::write(note, highest) {
            warnings.push(format!(
                "could not note the token floor in {path}: {cause}. At the next restore or \
                 recovery, give --fence-url URL, or --token-floor N above every token that this \
                 cluster has issued"
            ));
        }
        Ok((restore, warnings))
    }
}

/// The temporary path of a file under construction.
pub(super) fn unfinished(dir: &Path, file: &str) -> PathBuf {
    directory::unfinished(&dir.join(file))
}

/// Opens the new directory's history. The node trims it later, by its own settings.
pub(super) fn open_history(path: &Path) -> Result<History, RestoreFailed> {
    let open = || -> Result<Database, redb::Error> {
        let db = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
        history::tables::create(&db)?;
        // A recovery starts from a copy of the old history, which names the old incarnation as its
        // owner. The node would refuse that file as another node's.
        let txn = db.begin_write()?;
        txn.delete_table(agreement::OWNER)?;
        txn.commit()?;
        Ok(db)
    };
    let db = open().map_err(|cause| database(path, cause))?;
    Ok(History::start(db, HistorySetup::unbounded())?)
}

fn database(path: &Path, cause: redb::Error) -> RestoreFailed {
    RestoreFailed::Database { path: path.to_owned(), cause: Box::new(cause) }
}

/// The data directory that a restore or recovery is building.
pub(super) struct NewDirectory<'a> {
    /// The files are written here, under temporary names.
    pub(super) dir: &'a Path,
    pub(super) node: u64,
    /// The term and, in `index`, the index of the last log entry that the table reflects.
    pub(super) term: u64,
    pub(super) index: u64,
    /// The new directory's history, which is already written up to `index`.
    pub(super) history: History,
}

impl NewDirectory<'_> {
    /// Ends every grant, lease and ticket, and writes the node's files.
    pub(super) fn make(
        self,
        mut table: LockTable,
        restore: &Restore,
    ) -> Result<Restored, RestoreFailed> {
        let counts = table.counts();
        let (before, last_token) = (table.revision(), table.last_token().0);
        let mut index = self.index;
        for events in table.restore(restore)? {
            index += 1;
            self.history.push(Effects::of(&events), index);
            self.history.flush(index)?;
        }
        // The new membership takes one more log index. So the last log id is a new one even if the
        // restore has caused no events.
        index += 1;
        self.history.push(Effects::default(), index);
        self.history.flush(index)?;
        // The old cluster's history after the saved state is lost, and that cluster may keep
        // granting until this node starts. So mark the history as incomplete until then.
        self.history.mark_lost_until(history::UNTIL_FIRST_LEADER)?;
        self.history.close()?;
        let last = LogId::new(CommittedLeader::new(self.term + 1), index);
        self.make_state(&table, last)?;
        let mut periods = table.all_jobs().filter_map(|job| {
            let period = job.runs.iter().rev().find_map(|run| run.period.as_ref())?;
            Some((job.resource.to_string(), period.to_string()))
        });
        let job_periods = BTreeMap::from_iter(periods.by_ref().take(JOBS_LISTED_MAX));
        Ok(Restored {
            cluster_id: restore.cluster.to_string(),
            node: self.node,
            data_dir: self.dir.to_owned(),
            token_floor: restore.token_floor,
            last_token,
            revision_before: before,
            revision: table.revision(),
            pause_ms: table.pause_ms(),
            grants_ended: counts.grants,
            leases_ended: counts.leases,
            waiters_dropped: counts.tickets,
            job_periods_total: job_periods.len() + periods.count(),
            job_periods,
            files_before: None,
            warnings: Vec::new(),
        })
    }

    /// Writes an empty Raft log that continues after `last`, and a snapshot of `table` with this
    /// node as the only member.
    fn make_state(&self, table: &LockTable, last: LogId) -> Result<(), RestoreFailed> {
        let incarnation = runtime::random();
        let path = unfinished(self.dir, log::FILE);
        let made = Image::after(incarnation, self.node, last).and_then(|image| image.save(&path));
        made.map_err(|cause| io_error(&path, "could not create the Raft log", cause))?;

        let path = unfinished(self.dir, state::FILE);
        directory::create_database(&path, slots::create).map_err(|cause| database(&path, cause))?;
        let opened = Database::builder().set_cache_size(CACHE_BYTES).open(&path);
        let db = opened.map_err(|cause| database(&path, cause.into()))?;
        let member = Member { incarnation, ..Member::default() };
        let members =
            Membership::new(vec![[self.node].into()], BTreeMap::from([(self.node, member)]))
                .expect("one voter with its address is a membership");
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), members),
        };
        Ok(state::write_first(db, meta, &table.freeze())?)
    }
}
