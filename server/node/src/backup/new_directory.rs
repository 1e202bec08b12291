//! A data directory that begins with a state instead of nothing.
//!
//! Its log is empty and says that everything up to the state was in it. Its one member is the node
//! itself, in a life of its own, so it leads as soon as it starts and nobody else is asked.

use super::floor_note;
use super::read::BackupError;
use crate::runtime;
use crate::storage::fatal::StorageFault;
use crate::storage::history::{self, Effects, History, HistorySetup};
use crate::storage::log::{self, tables::LogStart};
use crate::storage::open::{OpenError, directory};
use crate::storage::state::{self, slots};
use crate::types::{CommittedLeader, LogId, Member, Membership, SnapshotMeta, StoredMembership};
use leasehold_core::restore::{FLOOR_MAX, RestoreError, UsedFloor};
use leasehold_core::{ClusterId, LockTable, Restore};
use redb::Database;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Above which number tokens go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenFloor {
    /// This one.
    At(u64),
    /// Above whatever a service can have given out since, and above this one, which somebody has
    /// seen.
    Auto {
        /// The highest token that any storage has seen.
        seen: u64,
    },
}

/// What was made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster, as 32 hexadecimal digits.
    pub cluster: String,
    /// The node that it consists of.
    pub node: u64,
    /// Every token from here on is above this one.
    pub token_floor: u64,
    /// The newest token that was on record.
    pub last_token: u64,
    /// The newest change on record before it was brought back.
    pub before: u64,
    /// The newest change now.
    pub revision: u64,
    /// For how long nothing is granted after it starts, in milliseconds.
    pub hold_ms: u64,
    /// Grants that were live and have ended.
    pub grants: usize,
    /// Leases that were open and have ended.
    pub leases: usize,
    /// Places in line that are gone.
    pub waiters: usize,
    /// Where the files of before are, if there were any.
    pub kept: Option<PathBuf>,
    /// What the operator has to know about the floor.
    pub warnings: Vec<String>,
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
    /// There is something in the directory already.
    #[error(
        "{}: the directory is not empty. A restore changes no data that is there: name a new one",
        path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// There is nothing in the directory.
    #[error("{}: no node has run on this data directory, so there is nothing to recover", path.display())]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// An earlier floor was noted, and no automatic floor can be put above it.
    #[error("{}: the note of an earlier token floor cannot be used", path.display())]
    FloorNote {
        /// The note.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        cause: io::Error,
    },
    /// The tokens or revisions do not allow it.
    #[error(transparent)]
    Rule(#[from] RestoreError),
    /// The directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk fails.
    #[error("{}: {doing}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What was tried.
        doing: &'static str,
        /// What the system says.
        #[source]
        cause: io::Error,
    },
    /// A file that is being made cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// A file that is being made is refused by the database.
    #[error("{}: it could not be made", path.display())]
    Database {
        /// The file.
        path: PathBuf,
        /// What the database says.
        #[source]
        cause: Box<redb::Error>,
    },
    /// A part of the history is not what it should be.
    #[error("its history cannot be taken over")]
    History(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl TokenFloor {
    /// Chooses the floor, checks it, and writes it to `note` before any service can start on it.
    /// Also returns warnings for the operator.
    pub(super) fn plan(
        self,
        table: &LockTable,
        hold_ms: Option<u64>,
        note: &Path,
    ) -> Result<(Restore, Vec<String>), RestoreFailed> {
        let now_ms = runtime::system_clock_ms();
        let (token_floor, used) = match self {
            // A typed floor is the way past a damaged note.
            Self::At(floor) => (floor, floor_note::read(note).unwrap_or(None)),
            Self::Auto { seen } => {
                let used = floor_note::read(note)?;
                let above_used = used.map_or(0, |used| used.next(now_ms));
                if above_used > FLOOR_MAX {
                    let cause = io::Error::other("it leaves no room below 2^53");
                    return Err(RestoreFailed::FloorNote { path: note.to_owned(), cause });
                }
                // Tokens above `seen` may have been issued and not written yet.
                let unrecorded = seen.saturating_sub(table.last_token().0);
                (table.auto_token_floor(now_ms)?.saturating_add(unrecorded).max(above_used), used)
            }
        };
        let cluster = ClusterId(runtime::random());
        let restore = Restore { cluster, token_floor, now_ms, hold_ms };
        table.clone().restore(&restore)?;

        let (mut warnings, path) = (Vec::new(), note.display());
        match used {
            Some(UsedFloor { floor, .. }) if token_floor <= floor => warnings.push(format!(
                "the token floor {token_floor} is not above {floor}, which was used before \
                 ({path}): if that service granted locks, tokens may be issued twice"
            )),
            None if self == (Self::Auto { seen: 0 }) => warnings.push(format!(
                "no earlier token floor is noted in {path}. If this data was restored or recovered \
                 elsewhere, only this machine's clock keeps the floor above that service's tokens: \
                 in that case do it again with --fence-url URL or --token-floor N"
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
                "could not note the token floor in {path}: {cause}. The next time, give \
                 --fence-url URL, or --token-floor N above every token of this service"
            ));
        }
        Ok((restore, warnings))
    }
}

/// Where a file is while it is made.
pub(super) fn unfinished(dir: &Path, file: &str) -> PathBuf {
    directory::unfinished(&dir.join(file))
}

/// A history that is being made, with nothing in it or with what its file holds already.
pub(super) fn open_history(path: &Path, is_new: bool) -> Result<History, RestoreFailed> {
    let failed = |cause: redb::Error| database(path, cause);
    let db = Database::create(path).map_err(|cause| failed(cause.into()))?;
    if is_new {
        history::tables::create(&db).map_err(failed)?;
    }
    Ok(History::start(db, HistorySetup::unbounded())?)
}

fn database(path: &Path, cause: redb::Error) -> RestoreFailed {
    RestoreFailed::Database { path: path.to_owned(), cause: Box::new(cause) }
}

/// What a directory begins with.
pub(super) struct NewDirectory<'a> {
    /// Where the files are made, under unfinished names.
    pub(super) dir: &'a Path,
    pub(super) node: u64,
    /// The newest log entry that is in the state.
    pub(super) term: u64,
    pub(super) index: u64,
    /// Up to that entry.
    pub(super) history: History,
}

impl NewDirectory<'_> {
    /// Ends what the state holds and makes the files of a node that begins with what is left.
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
        // The place of the members, and one at least that no entry of the old cluster has.
        index += 1;
        self.history.push(Effects::default(), index);
        self.history.flush(index)?;
        // Whatever came after this state is in nobody's history any more, and more may come until
        // somebody starts on it: what it was taken from goes on, perhaps.
        self.history.mark_lost_until(history::UNTIL_FIRST_LEADER)?;
        self.history.close()?;
        let last = LogId::new(CommittedLeader::new(self.term + 1), index);
        self.make_state(&table, last)?;
        Ok(Restored {
            cluster: restore.cluster.to_string(),
            node: self.node,
            token_floor: restore.token_floor,
            last_token,
            before,
            revision: table.revision(),
            hold_ms: table.hold_ms(),
            grants: counts.grants,
            leases: counts.leases,
            waiters: counts.tickets,
            kept: None,
            warnings: Vec::new(),
        })
    }

    fn make_state(&self, table: &LockTable, last: LogId) -> Result<(), RestoreFailed> {
        let incarnation = runtime::random();
        let path = unfinished(self.dir, log::FILE);
        let start = LogStart { incarnation, node: self.node, last };
        let made = directory::create_database(&path, |db| log::tables::create_after(db, start));
        made.map_err(|cause| database(&path, cause))?;

        let path = unfinished(self.dir, state::FILE);
        directory::create_database(&path, slots::create).map_err(|cause| database(&path, cause))?;
        let db = Database::open(&path).map_err(|cause| database(&path, cause.into()))?;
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
