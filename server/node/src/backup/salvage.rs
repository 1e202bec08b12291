//! Reads what is usable in a data directory that may be damaged. Changes nothing.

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

/// The parts of one node's data.
pub(super) struct Salvage {
    pub(super) node: Option<u64>,
    /// It continues the snapshot.
    pub(super) log: Option<Found>,
    /// The log is damaged or left out.
    pub(super) is_cut: bool,
    pub(super) marks: Option<Marks>,
    pub(super) snapshot: Option<(SlotHead, LockTable)>,
    pub(super) history: Option<HistoryFile>,
    /// What was left out, for the operator.
    pub(super) losses: Vec<String>,
}

impl Salvage {
    /// Fails on what is no damage, such as a lack of rights or a newer release's data.
    pub(super) fn read(dir: &Path) -> Result<Self, OpenError> {
        Barrier::check(dir)?;
        let mut losses = Vec::new();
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
