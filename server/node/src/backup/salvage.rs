//! Reads what is still usable in a data directory that may be damaged, for `leasehold recover`. It
//! changes no file.
//!
//! A node that starts refuses a directory with any damage. Here each of the four files is read by
//! itself instead: the Raft log, the watermark (a small file that records how far the log went),
//! the snapshot and the history. A damaged log is used up to the damage. Any other file is left out
//! if it is missing or damaged, and so is a file that belongs to another node.

use crate::codec::{Marks, SlotHead};
use crate::storage::log::{self, Found};
use crate::storage::open::agreement::{HistoryFile, StateFile, strangers};
use crate::storage::open::directory::{self, Barrier, Format};
use crate::storage::open::{OpenError, log_file};
use crate::storage::watermark;
use leasehold_core::{Command, LockTable};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// The usable parts of one node's data. A part that is not usable is `None`.
pub(super) struct Salvage {
    /// The node's id, from the log or else from the watermark.
    pub(super) node: Option<u64>,
    /// The Raft log. It is left out if there is a gap between the snapshot and its first entry,
    /// because it could not be replayed.
    pub(super) log: Option<Found>,
    /// Whether the log is damaged or left out, so that entries may be lost.
    pub(super) is_cut: bool,
    /// The content of the watermark file: how far the log went, and bounds on what it has granted.
    pub(super) marks: Option<Marks>,
    pub(super) snapshot: Option<(SlotHead, LockTable)>,
    pub(super) history: Option<HistoryFile>,
    /// What was left out, for the operator.
    pub(super) losses: Vec<String>,
}

impl Salvage {
    /// Reads the files in `dir`. Fails on problems other than damage, such as missing permissions
    /// or the data of a newer release. Skipping such a file would discard intact data.
    pub(super) fn read(dir: &Path) -> Result<Self, OpenError> {
        // Refuse a directory that has the file `barred`, as after an interrupted recovery.
        Barrier::check(dir)?;
        let mut losses = Vec::new();
        // A missing or damaged format file is no loss of data. Assume the current format then, and
        // also if the log of the stated format does not exist.
        let format = usable(directory::read_format(dir), &mut Vec::new())?;
        let format = format.filter(|format| dir.join(format.log_file()).exists());
        let log = usable(log_file::read(dir, format.unwrap_or(Format::Current)), &mut losses)?;
        let is_whole = log.is_some();
        let log =
            log.or_else(|| Found::salvage(Arc::new(File::open(dir.join(log::FILE)).ok()?)).ok());
        log.as_ref()
            .map_or(Ok(()), |log| log_file::check_command_version(dir, log, Command::NEWEST))?;
        let marks = watermark::read(dir);
        let node = log.as_ref().and_then(|log| log.contents.node);
        let state = usable(StateFile::read(dir, node, Command::NEWEST), &mut losses)?;
        let history = usable(HistoryFile::read(dir), &mut losses)?;

        // Each file names the data directory that it was made for. A file that disagrees with most
        // of the others belongs to another node. `own` is in the order of the arguments.
        let files = strangers(log.as_ref(), marks.as_ref(), state.as_ref(), history);
        let own = files.map(|(_, is_strange)| !is_strange);
        let strange = files.into_iter().filter(|(_, is_strange)| *is_strange);
        losses.extend(
            strange.map(|(name, _)| {
                format!("the file {name} belongs to another node, and is skipped")
            }),
        );
        let (log, marks) = (log.filter(|_| own[0]), marks.filter(|_| own[1]));
        let snapshot = state.filter(|_| own[2]).and_then(|state| state.snapshot);
        let history = history.filter(|_| own[3]);

        let node = log.as_ref().and_then(|log| log.contents.node);
        let node = node.or(marks.as_ref().map(|marks| marks.node));
        let last = snapshot.as_ref().and_then(|(head, _)| head.meta.last_log_id);
        let log = log.filter(|log| log.contents.purged <= last);
        Ok(Self { node, is_cut: !is_whole || log.is_none(), log, marks, snapshot, history, losses })
    }
}

/// Turns the error for a damaged or missing file into `None`, and adds its description to `losses`.
/// Other errors are passed on.
fn usable<T>(read: Result<T, OpenError>, losses: &mut Vec<String>) -> Result<Option<T>, OpenError> {
    match read {
        Ok(read) => return Ok(Some(read)),
        Err(OpenError::Refused { path, what, .. }) => {
            losses.push(format!("{}: {what}. Only intact data is used", path.display()));
        }
        Err(OpenError::Io { path, cause, .. }) if cause.kind() == std::io::ErrorKind::NotFound => {
            losses.push(format!("{} is missing", path.display()));
        }
        Err(OpenError::NoFormat { .. }) => {}
        Err(other) => return Err(other),
    }
    Ok(None)
}
