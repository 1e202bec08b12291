//! Turns the data directory of the last surviving node into a new cluster.
//!
//! The whole log is applied, committed or not: this node may not have learned of the latest
//! commits. Entries that only the lost nodes had are lost.

use super::floor_note;
use super::new_directory::{
    FloorChoice, NewDirectory, RestoreFailed, Restored, open_history, unfinished,
};
use crate::codec::SlotHead;
use crate::runtime;
use crate::storage::open::directory::{self, Barrier, FORMAT, Format};
use crate::storage::open::{load_snapshot, log_file};
use crate::storage::{history, log, state};
use crate::types::Payload;
use leasehold_core::limits::Limits;
use leasehold_core::{Command, Header, LockTable};
use std::fs;
use std::path::{Path, PathBuf};

/// The arguments of [`recover`].
#[derive(Debug, Clone)]
pub struct RecoverSettings {
    /// The data directory of the surviving node, which must be stopped.
    pub dir: PathBuf,
    /// The token floor.
    pub floor: FloorChoice,
    /// How long to grant nothing, in milliseconds. The default is the longest TTL of an open lease.
    pub hold_ms: Option<u64>,
}

/// Starts a new single-node cluster from a node's data, and keeps the old files. Blocks.
///
/// The data files do not change until the new ones are complete. If the final renames are
/// interrupted, the node refuses to start and explains how to continue.
pub fn recover(settings: &RecoverSettings) -> Result<Restored, RestoreFailed> {
    let dir = &settings.dir;
    if !directory::has_log(dir) {
        return Err(RestoreFailed::Nothing { path: dir.clone() });
    }
    let hold = directory::take(dir)?;
    let format = directory::check(dir, &[state::FILE, history::FILE])?;
    let found = log_file::read(dir, format)?;
    let node = found.contents.node.ok_or_else(|| RestoreFailed::Nothing { path: dir.clone() })?;
    let loaded = load_snapshot(dir, found.contents.needs(), Command::NEWEST)?;

    let making = create_stamped_dir(dir, "recovering")?;
    let made = make(settings, &making, node, loaded, &found);
    let restored = made.inspect_err(|_| drop(fs::remove_dir_all(&making)))?;
    let kept = swap(dir, format, &making)?;
    drop(hold);
    Ok(Restored { kept: Some(kept), ..restored })
}

fn make(
    settings: &RecoverSettings,
    making: &Path,
    node: u64,
    loaded: Option<(SlotHead, LockTable)>,
    found: &log::Found,
) -> Result<Restored, RestoreFailed> {
    let dir = &settings.dir;
    let copy = unfinished(making, history::FILE);
    let copied = fs::copy(dir.join(history::FILE), &copy);
    copied.map_err(|cause| io(&copy, "could not copy the history", cause))?;
    let history = open_history(&copy, false)?;
    let (head, table) = loaded.unzip();
    let mut table = table.unwrap_or_else(|| LockTable::new(Limits::default()));
    let mut last = head.and_then(|head| head.meta.last_log_id);
    let from = last.map_or(0, |id| id.index + 1);
    let walked = found.walk(from, |entry| {
        let id = entry.log_id;
        match entry.payload {
            Payload::Normal(batch) => {
                let header = Header { term: id.leader_id.term, at_ms: batch.at_ms };
                history.record(&table.apply(header, &batch.commands).events, id.index);
            }
            Payload::Membership(_) | Payload::Blank => history.record(&[], id.index),
        }
        last = Some(id);
    });
    walked.map_err(|cause| io(dir, "could not read the log", cause))?;
    let last = last.ok_or_else(|| RestoreFailed::Nothing { path: dir.clone() })?;
    history.flush(last.index)?;
    let note = floor_note::inside(dir);
    let (restore, warnings) = settings.floor.plan(&table, settings.hold_ms, &note)?;
    let term = found.contents.vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term);
    let new_directory = NewDirectory { dir: making, node, term, index: last.index, history };
    Ok(Restored { warnings, ..new_directory.make(table, &restore)? })
}

/// Replaces the old files with the new ones. Returns the directory that holds the old ones.
fn swap(dir: &Path, format: Format, making: &Path) -> Result<PathBuf, RestoreFailed> {
    let kept = create_stamped_dir(dir, "before-recovery")?;
    let why = format!(
        "a recovery of it was interrupted. Its own files are in {} or still here, and the recovered \
         ones in {} or already here: move its own back, remove this file, and recover again",
        kept.display(),
        making.display()
    );
    let barrier = Barrier::put(dir, &why)?;
    for file in [format.log_file(), state::FILE, history::FILE, FORMAT] {
        rename(&dir.join(file), &kept.join(file))?;
    }
    for file in [log::FILE, state::FILE, history::FILE] {
        rename(&unfinished(making, file), &directory::unfinished(&dir.join(file)))?;
    }
    directory::complete(dir, &[history::FILE, state::FILE, log::FILE])?;
    // It is empty, and harmless if it stays.
    let _ = fs::remove_dir(making);
    barrier.lift()?;
    Ok(kept)
}

fn create_stamped_dir(dir: &Path, what: &str) -> Result<PathBuf, RestoreFailed> {
    let path = dir.join(format!("{what}-{}", runtime::wall_clock_ms()));
    fs::create_dir(&path).map_err(|cause| io(&path, "could not make the directory", cause))?;
    Ok(path)
}

fn rename(from: &Path, to: &Path) -> Result<(), RestoreFailed> {
    fs::rename(from, to).map_err(|cause| io(from, "could not move the file", cause))
}

fn io(path: &Path, doing: &'static str, cause: std::io::Error) -> RestoreFailed {
    RestoreFailed::Io { path: path.to_owned(), doing, cause }
}
