//! Creates a data directory from a backup.

use super::floor_note;
use super::new_directory::{
    FloorChoice, NewDirectory, RestoreFailed, Restored, open_history, unfinished,
};
use super::read::{self, BackupError, Piece, Reader};
use crate::storage::open::directory::{self, Barrier};
use crate::storage::open::io_error;
use crate::storage::{history, log, state};
use leasehold_core::LockTable;
use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

const UNFINISHED: &str = "a restore into it was not completed. Empty it, and restore again";

/// The arguments of [`restore`].
#[derive(Debug, Clone)]
pub struct RestoreSettings {
    /// The backup.
    pub file: PathBuf,
    /// The new data directory. It must be empty or absent.
    pub dir: PathBuf,
    /// The new node's id.
    pub node: u64,
    /// The token floor.
    pub floor: FloorChoice,
    /// How long to grant nothing, in milliseconds. The default is the longest TTL in the backup.
    pub hold_ms: Option<u64>,
}

/// Creates the data directory of a single node from a backup. Blocks.
///
/// A failure leaves nothing behind. If the clean-up fails too, the directory stays barred.
pub fn restore(settings: &RestoreSettings) -> Result<Restored, RestoreFailed> {
    let RestoreSettings { file, dir, .. } = settings;
    let refused = |cause| RestoreFailed::Backup { path: file.clone(), cause };
    // Verify the whole file before writing anything (B2).
    let checked = open(file).and_then(read::check).map_err(refused)?;
    refuse_content(dir)?;
    let made = !dir.exists();
    let hold = directory::take(dir)?;
    let restored = fill(settings, checked.digest);
    if restored.is_err() {
        clear(dir, made);
    }
    drop(hold);
    restored
}

fn fill(settings: &RestoreSettings, digest: u128) -> Result<Restored, RestoreFailed> {
    let RestoreSettings { file, dir, node, floor, hold_ms } = settings;
    let refused = |cause| RestoreFailed::Backup { path: file.clone(), cause };
    let barrier = Barrier::put(dir, UNFINISHED)?;
    let mut reader = open(file).and_then(Reader::begin).map_err(refused)?;
    let (table, first) = read_state(&mut reader, digest).map_err(refused)?;
    // Refuse a bad floor before the slow import of the history.
    let (restore, mut warnings) = floor.plan(&table, *hold_ms, &floor_note::beside(file))?;
    if table.catalog().iter().any(|(key, _)| key.starts_with(crate::CREDENTIAL_KEYS)) {
        warnings.push(
            "credentials that were revoked after this backup are valid again: check `leasehold \
             credential list` before clients can reach the node"
                .to_owned(),
        );
    }
    if table.catalog().get(crate::CLOSED_KEY).is_some() {
        warnings.push("the cluster is closed: start the node with --auth required".to_owned());
    }
    let (term, index) = (reader.head.term, reader.head.index);
    let history = open_history(&unfinished(dir, history::FILE))?;
    let (mut intake, _) = history.begin_intake(index)?;
    let mut next = first;
    while let Some(Piece::History(parcel)) = next {
        intake.add(parcel).map_err(|cause| RestoreFailed::History(Box::new(cause)))?;
        next = reader.next().map_err(refused)?;
    }
    history.adopt(index, &table)?;
    let new_directory = NewDirectory { dir, node: *node, term, index, history };
    let restored = new_directory.make(table, &restore)?;
    directory::complete(dir, &[history::FILE, state::FILE, log::FILE])?;
    barrier.lift()?;
    Ok(Restored { warnings, ..restored })
}

/// Returns the state and the first piece after it.
fn read_state<R: Read + Send>(
    reader: &mut Reader<R>,
    digest: u128,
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
    if table.freeze().digest() != digest {
        return Err(BackupError::Damaged { at: 0, what: "its state has another digest" });
    }
    Ok((table, next))
}

fn open(file: &Path) -> Result<BufReader<File>, BackupError> {
    let opened = File::open(file).map_err(BackupError::Read)?;
    Ok(BufReader::with_capacity(1 << 20, opened))
}

/// A freshly made file system contains this entry.
const NO_CONTENT: &str = "lost+found";

fn refuse_content(dir: &Path) -> Result<(), RestoreFailed> {
    let io = |cause| RestoreFailed::from(io_error(dir, "could not look into the directory", cause));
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

/// Undoes a failed restore. `made`: the restore created the directory.
fn clear(dir: &Path, made: bool) {
    if directory::clear(dir, &[log::FILE, state::FILE, history::FILE]) && made {
        // Fails if another process has added a file.
        let _ = fs::remove_dir(dir);
    }
}
