//! Creates the data directory of a new one-node cluster from a backup.
//!
//! [`PlannedRestore::read`] loads the lock state and chooses the *token floor*, which all new
//! tokens exceed. [`PlannedRestore::write`] then copies the history and writes the files. A backup
//! in a file is verified completely before anything is written. A pipe can be read only once, so
//! damage may show late, and the new files are then removed again.
//!
//! While the files are incomplete, the directory is *barred*: it has a file `barred`, which keeps
//! any node from starting on it.

use super::floor_note;
use super::new_directory::{
    FloorChoice, NewDirectory, RestoreFailed, Restored, open_history, unfinished,
};
use super::read::{self, BackupError, Piece, Reader};
use crate::storage::open::directory::{self, Barrier};
use crate::storage::open::io_error;
use crate::storage::{history, log, restored, state};
use leasehold_core::{LockTable, Restore};
use std::fs::{self, File};
use std::io::{BufReader, Read, Seek as _};
use std::path::{Path, PathBuf};

const UNFINISHED: &str =
    "a restore into this directory was not completed. Empty the directory, and restore again";

/// The arguments of [`restore`].
#[derive(Debug, Clone)]
pub struct RestoreSettings {
    /// The name of the backup; `-` if it has none.
    pub file: PathBuf,
    /// The new data directory. It must be empty or absent.
    pub dir: PathBuf,
    /// The new node's id.
    pub node: u64,
    /// How to choose the token floor.
    pub floor: FloorChoice,
    /// How long to grant nothing, in milliseconds.
    pub pause_ms: u64,
}

/// Creates the data directory of a single node from a backup. Blocks.
///
/// A failure leaves nothing behind. If the clean-up fails too, the directory stays barred.
pub fn restore(settings: &RestoreSettings) -> Result<Restored, RestoreFailed> {
    let opened = File::open(&settings.file).map_err(BackupError::Read);
    let backup = opened.map_err(|cause| refused(settings, cause))?;
    refuse_content(&settings.dir)?;
    PlannedRestore::read(settings, backup)?.write()
}

/// A [`restore`] that has read the lock state, and has not written the data directory yet. The two
/// steps are separate so that they can run as different users.
pub struct PlannedRestore<'a> {
    settings: &'a RestoreSettings,
    reader: Reader<BufReader<File>>,
    table: LockTable,
    /// The first *parcel* (batch of records) of the history, which was read to find the end of the
    /// state.
    next: Option<Piece>,
    restore: Restore,
    warnings: Vec<String>,
}

impl std::fmt::Debug for PlannedRestore<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlannedRestore").field("settings", self.settings).finish_non_exhaustive()
    }
}

impl<'a> PlannedRestore<'a> {
    /// Reads the state, chooses the token floor, and records it in a file beside the backup, so
    /// that a second restore can choose a higher one.
    pub fn read(settings: &'a RestoreSettings, backup: File) -> Result<Self, RestoreFailed> {
        let RestoreSettings { file, floor, pause_ms, .. } = settings;
        let unusable = |cause| refused(settings, cause);
        let is_file = file.as_os_str() != "-" && backup.metadata().is_ok_and(|it| it.is_file());
        let mut backup = BufReader::with_capacity(1 << 20, backup);
        let mut digest = None;
        if is_file {
            // Verify the whole file first, so that a damaged backup is refused before anything is
            // written.
            digest = Some(read::check(&mut backup).map_err(unusable)?.digest);
            backup.rewind().map_err(BackupError::Read).map_err(unusable)?;
        }
        let mut reader = Reader::begin(backup).map_err(unusable)?;
        let (table, next) = read_state(&mut reader).map_err(unusable)?;
        if let Some(digest) = digest {
            check_digest(&table, digest).map_err(unusable)?;
        }
        let note = is_file.then(|| floor_note::beside(file));
        let (restore, mut warnings) = floor.plan(&table, *pause_ms, note.as_deref())?;
        warnings.extend(short_pause_warning(*pause_ms, needed_pause_ms(&table)));
        warnings.extend(access_warnings(&table));
        Ok(Self { settings, reader, table, next, restore, warnings })
    }

    /// Writes the data directory, and opens nothing outside of it.
    pub fn write(self) -> Result<Restored, RestoreFailed> {
        let settings = self.settings;
        let dir = &settings.dir;
        refuse_content(dir)?;
        let made = !dir.exists();
        let dir_lock = directory::take(dir)?;
        let restored = self.fill();
        if restored.is_err() {
            clear(dir, made);
        }
        drop(dir_lock);
        restored
    }

    fn fill(self) -> Result<Restored, RestoreFailed> {
        let Self { settings, mut reader, table, mut next, restore, warnings } = self;
        let RestoreSettings { dir, node, .. } = settings;
        let unusable = |cause| refused(settings, cause);
        let barrier = Barrier::put(dir, UNFINISHED)?;
        let (term, index) = (reader.head.term, reader.head.index);
        let history = open_history(&unfinished(dir, history::FILE))?;
        let (mut intake, _) = history.begin_intake(index)?;
        while let Some(Piece::History(parcel)) = next {
            intake.add(parcel).map_err(|cause| RestoreFailed::History(Box::new(cause)))?;
            next = reader.next().map_err(unusable)?;
        }
        // A backup from a pipe could not be verified in advance, so check its totals and its digest
        // now.
        let digest = reader.verify_totals().map_err(unusable)?;
        check_digest(&table, digest).map_err(unusable)?;
        // Keep the whole history, and leave trimming to the node. Only the node knows which old
        // records it must keep beyond the limit, such as those of quiet domains.
        history.keep_at_most(u64::MAX, u64::MAX);
        history.adopt(index, &table)?;
        let new_directory = NewDirectory { dir, node: *node, term, index, history };
        let restored = new_directory.make(table, &restore)?;
        directory::complete(dir, &[history::FILE, state::FILE, log::FILE])?;
        restored::write(dir, restored.token_floor)?;
        barrier.lift()?;
        Ok(Restored { warnings, ..restored })
    }
}

fn refused(settings: &RestoreSettings, cause: BackupError) -> RestoreFailed {
    RestoreFailed::Backup { path: settings.file.clone(), cause }
}

/// How long grants must pause so that every holder in `table` has lost its lock.
///
/// If the backup was taken while grants were paused, as after an earlier restore, that pause counts
/// too. It covers holders that the table has no record of.
pub(super) fn needed_pause_ms(table: &LockTable) -> u64 {
    table.longest_ttl_ms().max(table.pause_ms())
}

/// Warns if the operator's pause is shorter than `needed_ms`. A pause of zero gets no warning,
/// because with it the operator says that every holder has stopped.
pub(super) fn short_pause_warning(pause_ms: u64, needed_ms: u64) -> Option<String> {
    (1..needed_ms).contains(&pause_ms).then(|| {
        format!(
            "--wait pauses grants for {pause_ms} ms, but the data shows that a lease may last \
             {needed_ms} ms: make sure that its holder has stopped before you start the node"
        )
    })
}

fn access_warnings(table: &LockTable) -> Vec<String> {
    let mut warnings = Vec::new();
    if table.catalog().iter().any(|(key, _)| key.starts_with(crate::CREDENTIAL_KEYS)) {
        warnings.push(
            "credentials that were revoked after this backup are valid again: check `leasehold \
             credential list` before clients can reach the node"
                .to_owned(),
        );
    }
    if table.catalog().get(crate::AUTH_REQUIRED_KEY).is_some() {
        warnings.push(
            "the cluster requires authentication, so the node needs --auth required".to_owned(),
        );
    }
    warnings
}

/// Returns the state and the first piece after it.
fn read_state<R: Read + Send>(
    reader: &mut Reader<R>,
) -> Result<(LockTable, Option<Piece>), BackupError> {
    let mut next = None;
    let table = state::import_rows(|| {
        reader.next().map(|piece| match piece {
            Some(Piece::Row(row)) => Some(row),
            after => {
                next = after;
                None
            }
        })
    })??;
    Ok((table, next))
}

fn check_digest(table: &LockTable, digest: u128) -> Result<(), BackupError> {
    if table.freeze().digest() != digest {
        return Err(BackupError::Damaged {
            at: 0,
            what: "the lock state does not match the digest that the backup records",
        });
    }
    Ok(())
}

/// A freshly made file system contains this entry, so a directory with nothing else counts as
/// empty.
const NO_CONTENT: &str = "lost+found";

/// Fails unless the directory is empty or absent.
pub fn refuse_content(dir: &Path) -> Result<(), RestoreFailed> {
    let io = |cause| RestoreFailed::from(io_error(dir, "could not list the directory", cause));
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(cause) => return Err(io(cause)),
    };
    for entry in entries {
        if entry.map_err(io)?.file_name() != NO_CONTENT {
            return Err(RestoreFailed::NotEmpty { path: dir.to_owned() });
        }
    }
    Ok(())
}

/// Removes the files of a failed restore. `made` says that the restore has created the directory,
/// which is then removed too.
fn clear(dir: &Path, made: bool) {
    if directory::clear(dir, &[log::FILE, state::FILE, history::FILE, restored::FILE]) && made {
        // Fails if another process has added a file.
        let _ = fs::remove_dir(dir);
    }
}
