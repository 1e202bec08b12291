//! A data directory from that of the one node that is left of a cluster.
//!
//! Everything that the node has counts, committed or not: an entry that a majority had may not have
//! been told to this node as such. What only the lost nodes had is lost.

use super::floor_note;
use super::new_directory::{
    NewDirectory, RestoreFailed, Restored, TokenFloor, open_history, unfinished,
};
use crate::codec::SlotHead;
use crate::runtime;
use crate::storage::open::directory::{self, Barrier};
use crate::storage::open::{load_snapshot, probe};
use crate::storage::{history, log, state};
use crate::types::Payload;
use leasehold_core::limits::Limits;
use leasehold_core::{Command, Header, LockTable};
use std::fs;
use std::path::{Path, PathBuf};

/// Whose data to recover, and how.
#[derive(Debug, Clone)]
pub struct RecoverSettings {
    /// The data directory of the node that is left. The node does not run.
    pub dir: PathBuf,
    /// Above which number tokens go on.
    pub floor: TokenFloor,
    /// For how long nothing is granted, in milliseconds; `None`: for the longest TTL of a lease
    /// that was open.
    pub hold_ms: Option<u64>,
}

/// Makes the data of a node the beginning of another cluster, of itself alone. The files of before
/// are kept beside. Blocks.
///
/// # Errors
/// [`RestoreFailed`] says what stands in the way. Until all is made nothing is changed; what comes
/// after is a change of names, and an interruption there is told to whoever starts the node.
pub fn recover(settings: &RecoverSettings) -> Result<Restored, RestoreFailed> {
    let dir = &settings.dir;
    if !dir.join(log::FILE).exists() {
        return Err(RestoreFailed::Nothing { path: dir.clone() });
    }
    let hold = directory::take(dir)?;
    directory::check(dir, &[log::FILE, state::FILE, history::FILE])?;
    let found = probe::probe(&dir.join(log::FILE), log::tables::load)?;
    let node = found.node.ok_or_else(|| RestoreFailed::Nothing { path: dir.clone() })?;
    let loaded = load_snapshot(dir, found.needs, Command::NEWEST)?;

    let making = create_stamped_dir(dir, "recovering")?;
    let made =
        make(settings, &making, node, loaded, found.vote.map_or(0, |vote| vote.leader_id.term));
    let restored = made.inspect_err(|_| drop(fs::remove_dir_all(&making)))?;
    let kept = swap(dir, &making)?;
    drop(hold);
    Ok(Restored { kept: Some(kept), ..restored })
}

fn make(
    settings: &RecoverSettings,
    making: &Path,
    node: u64,
    loaded: Option<(SlotHead, LockTable)>,
    voted: u64,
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
    probe::probe(&dir.join(log::FILE), |db| {
        log::tables::walk(db, from, |entry| {
            let id = entry.log_id;
            match entry.payload {
                Payload::Normal(batch) => {
                    let header = Header { term: id.leader_id.term, at_ms: batch.at_ms };
                    history.record(&table.apply(header, &batch.commands).events, id.index);
                }
                Payload::Membership(_) | Payload::Blank => history.record(&[], id.index),
            }
            last = Some(id);
        })
    })?;
    let last = last.ok_or_else(|| RestoreFailed::Nothing { path: dir.clone() })?;
    history.flush(last.index)?;
    let note = floor_note::inside(dir);
    let (restore, warnings) = settings.floor.plan(&table, settings.hold_ms, &note)?;
    let term = voted.max(last.leader_id.term);
    let new_directory = NewDirectory { dir: making, node, term, index: last.index, history };
    Ok(Restored { warnings, ..new_directory.make(table, &restore)? })
}

/// The new files take the place of the old ones, which go where this answers.
fn swap(dir: &Path, making: &Path) -> Result<PathBuf, RestoreFailed> {
    let kept = create_stamped_dir(dir, "before-recovery")?;
    let why = format!(
        "a recovery of it was interrupted. Its own files are in {} or still here, and the recovered \
         ones in {} or already here: move its own back, remove this file, and recover again",
        kept.display(),
        making.display()
    );
    let barrier = Barrier::put(dir, &why)?;
    let files = [log::FILE, state::FILE, history::FILE];
    for file in files {
        rename(&dir.join(file), &kept.join(file))?;
    }
    for file in files {
        rename(&unfinished(making, file), &directory::unfinished(&dir.join(file)))?;
    }
    directory::complete(dir, &[history::FILE, state::FILE, log::FILE])?;
    // Empty by now, and in nobody's way if it stays.
    let _ = fs::remove_dir(making);
    barrier.lift()?;
    Ok(kept)
}

/// A directory that nobody has used, with the time in its name.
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
