//! Turns the data directory of the last surviving node, or a damaged one, into a new cluster.
//!
//! The whole log is applied, committed or not: this node may not have learned of the latest
//! commits. Entries that only the lost nodes had are lost, and so are those after damage.
//!
//! The new files are built in a subdirectory, from whatever is usable of the old ones (`salvage`).
//! Then the old files move to another subdirectory, and the new ones take their place. During that
//! swap, the file `barred` keeps any node from starting on a mixture of both.
//!
//! The *watermark* is a small file beside the Raft log. It records how far the log went, and the
//! highest token and longest TTL in it. If the end of the log is lost, those bounds still tell how
//! high the new tokens must be, and how long grants must pause.

use super::floor_note;
use super::new_directory::{
    FloorChoice, NewDirectory, RestoreFailed, Restored, open_history, unfinished,
};
use super::restore::{needed_pause_ms, short_pause_warning};
use super::salvage::Salvage;
use crate::runtime;
use crate::storage::open::directory::{self, Barrier, FORMAT, Format};
use crate::storage::open::io_error;
use crate::storage::{history, log, restored, state, watermark};
use crate::types::Payload;
use leasehold_core::limits::Limits;
use leasehold_core::{Command, Header, LockTable};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const JUMP_UNKNOWN: &str = "the data does not say whether the token jump was on, so it is on \
    now: if it was off, run `leasehold cluster token-jump off` after the start";

/// The arguments of [`recover`].
#[derive(Debug, Clone)]
pub struct RecoverSettings {
    /// The data directory of the surviving node, which must be stopped.
    pub dir: PathBuf,
    /// How to choose the token floor, which all new tokens exceed.
    pub floor: FloorChoice,
    /// How long to grant nothing, in milliseconds.
    pub pause_ms: u64,
    /// Whether to go on even if the data has lost all policies, credentials, domains and limits.
    pub may_forget_settings: bool,
}

/// Starts a new single-node cluster from a node's data, and keeps the old files. Blocks.
///
/// The data files do not change until the new ones are complete. If the final renames are
/// interrupted, the node refuses to start and explains how to continue.
pub fn recover(settings: &RecoverSettings) -> Result<Restored, RestoreFailed> {
    let dir = &settings.dir;
    let nothing = || RestoreFailed::Nothing { path: dir.clone() };
    if !data_files().iter().any(|file| dir.join(file).exists()) {
        return Err(nothing());
    }
    let dir_lock = directory::take(dir)?;
    let salvage = Salvage::read(dir)?;
    // Only the log and the watermark record this node's id. If both are lost, the recovered node
    // gets the id 1.
    let node = salvage.node.or((!salvage.losses.is_empty()).then_some(1)).ok_or_else(nothing)?;

    let making = create_stamped_dir(dir, "recovering")?;
    let made = make(settings, &making, node, salvage);
    let restored = made.inspect_err(|_| drop(fs::remove_dir_all(&making)))?;
    let kept = swap(dir, &making, restored.token_floor)?;
    drop(dir_lock);
    Ok(Restored { data_dir: dir.clone(), files_before: Some(kept), ..restored })
}

fn data_files() -> [&'static str; 5] {
    [Format::First.log_file(), log::FILE, watermark::FILE, state::FILE, history::FILE]
}

/// Builds the files of the new cluster in the directory `making`: replays the log on top of the
/// snapshot, chooses the token floor, and collects warnings about what was lost.
fn make(
    settings: &RecoverSettings,
    making: &Path,
    node: u64,
    salvage: Salvage,
) -> Result<Restored, RestoreFailed> {
    let dir = &settings.dir;
    let Salvage { log, is_cut, marks, snapshot, history: recorded, mut losses, .. } = salvage;
    let copy = unfinished(making, history::FILE);
    if recorded.is_some() {
        let copied = copy_content(&dir.join(history::FILE), &copy);
        copied.map_err(|cause| io_error(&copy, "could not copy the lock history", cause))?;
    }
    let history = open_history(&copy)?;
    let (head, table) = snapshot.unzip();
    let mut table = table.unwrap_or_else(|| LockTable::new(Limits::default()));
    let mut last = head.and_then(|head| head.meta.last_log_id);
    let from = last.map_or(0, |id| id.index + 1);
    let walked = log.iter().try_for_each(|log| {
        log.walk(from, |entry| {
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
    });
    walked.map_err(|cause| io_error(dir, "could not read the Raft log", cause))?;
    let (term, upto) = last.map_or((0, 0), |id| (id.leader_id.term, id.index));
    history.flush(upto)?;

    let marks = marks.unwrap_or_default();
    // The last entry that the watermark knows of, including one that an earlier start found
    // missing.
    let marked =
        marks.end.last.max(marks.end.possible_loss.and_then(|possible_loss| possible_loss.upto));
    // `upto` is the last entry that was replayed. If the history or the watermark knows of a later
    // entry, the end of the log is lost.
    let index = recorded.map_or(0, |it| it.upto).max(marked.map_or(0, |id| id.index)).max(upto);
    if index == 0 && last.is_none() && losses.is_empty() {
        return Err(RestoreFailed::Nothing { path: dir.clone() });
    }
    // The cluster id comes from the snapshot or from the start of the log. Without it both are
    // lost, and with them the settings.
    if table.cluster().is_none() && !settings.may_forget_settings {
        return Err(RestoreFailed::SettingsLost { path: dir.clone() });
    }
    let pause_ms = settings.pause_ms;
    let mut needed_ms = needed_pause_ms(&table);
    if is_cut || index > upto || marks.end.possible_loss.is_some() {
        losses.push(format!(
            "the Raft log after entry {upto} is lost, including any tokens issued and any changes \
             to policies, domains and limits in that part: check those settings, or restore a \
             backup instead"
        ));
        // The watermark still bounds what the lost entries have granted.
        table.apply(Header { term, at_ms: 0 }, &[Command::RaiseTokenFloor { floor: marks.token }]);
        needed_ms = needed_ms.max(marks.recent_ttl_ms());
    }
    // If the table has lost the cluster id, take it from the watermark. The id encodes which
    // cluster the new one descends from, and whether that began with the token jump on (tokens leap
    // ahead when the nodes may have restarted on old data).
    match (table.cluster(), marks.cluster) {
        (Some(_), _) => {}
        (None, Some(cluster)) => {
            let bootstrap = Command::Bootstrap { cluster, limits: Box::default() };
            table.apply(Header { term, at_ms: 0 }, &[bootstrap]);
        }
        (None, None) => losses.push(JUMP_UNKNOWN.to_owned()),
    }
    let note = floor_note::inside(dir);
    let (restore, warnings) = settings.floor.plan(&table, pause_ms, Some(note.as_path()))?;
    losses.extend(warnings);
    losses.extend(short_pause_warning(pause_ms, needed_ms));
    let vote = log.and_then(|log| log.contents.vote);
    let term = vote.map_or(0, |vote| vote.leader_id.term).max(term);
    let new_directory = NewDirectory { dir: making, node, term, index, history };
    Ok(Restored { warnings: losses, ..new_directory.make(table, &restore)? })
}

/// Replaces the old files with the new ones. Returns the directory that holds the old ones.
fn swap(dir: &Path, making: &Path, token_floor: u64) -> Result<PathBuf, RestoreFailed> {
    let kept = create_stamped_dir(dir, "before-recovery")?;
    let why = format!(
        "`leasehold recover` was interrupted while it replaced the data files. The original files \
         are in {} or still in the data directory, and the recovered ones in {} or already in the \
         data directory. Move the original files back, remove the file `barred`, and recover \
         again",
        kept.display(),
        making.display()
    );
    let barrier = Barrier::put(dir, &why)?;
    for file in data_files().into_iter().chain([FORMAT]).filter(|file| dir.join(file).exists()) {
        rename(&dir.join(file), &kept.join(file))?;
    }
    for file in [log::FILE, state::FILE, history::FILE] {
        rename(&unfinished(making, file), &directory::unfinished(&dir.join(file)))?;
    }
    directory::complete(dir, &[history::FILE, state::FILE, log::FILE])?;
    restored::write(dir, token_floor)?;
    // The directory is empty by now, so a failure to remove it does no harm.
    let _ = fs::remove_dir(making);
    barrier.lift()?;
    Ok(kept)
}

fn create_stamped_dir(dir: &Path, what: &str) -> Result<PathBuf, RestoreFailed> {
    let path = dir.join(format!("{what}-{}", runtime::wall_clock_ms()));
    fs::create_dir(&path)
        .map_err(|cause| io_error(&path, "could not create the directory", cause))?;
    Ok(path)
}

/// Copies a file without its permissions. `fs::copy` would keep a mode that lets everybody read the
/// file.
fn copy_content(from: &Path, to: &Path) -> io::Result<u64> {
    io::copy(&mut File::open(from)?, &mut File::create_new(to)?)
}

fn rename(from: &Path, to: &Path) -> Result<(), RestoreFailed> {
    fs::rename(from, to).map_err(|cause| io_error(from, "could not move the file", cause).into())
}
