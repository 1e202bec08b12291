//! Reads the log of either data format, and migrates a directory from format 1.

use super::directory::{self, Format};
use super::{OpenError, format1, io_error, probe};
use crate::storage::log::{self, Found};
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

/// Changes nothing.
pub(crate) fn read(dir: &Path, format: Format) -> Result<Found, OpenError> {
    let path = dir.join(format.log_file());
    let found = match format {
        Format::First => format1::read(&path)?.finish().and_then(|image| Found::read(image)),
        Format::Current => {
            let file = File::options().read(true).write(true).open(&path);
            Found::read(Arc::new(
                file.map_err(|cause| io_error(&path, "could not open the file", cause))?,
            ))
        }
    };
    found.map_err(|cause| probe::refused(&path, "the Raft log (WAL) is damaged", cause))
}

/// Refuses a log with commands above version `knows`.
pub(crate) fn check_command_version(
    dir: &Path,
    found: &Found,
    knows: u16,
) -> Result<(), OpenError> {
    match found.contents.needs() {
        needs if needs > knows => Err(OpenError::outdated(dir.join(log::FILE), needs, knows)),
        _ => Ok(()),
    }
}

/// Returns the log as a file of the current format.
///
/// The format file decides which log counts. Until it changes, the old release can still run here,
/// so a migration that was cut begins again from the old log.
pub(super) fn migrate(dir: &Path, format: Format, mut found: Found) -> Result<Found, OpenError> {
    let old = dir.join(Format::First.log_file());
    if format == Format::First {
        drop(found);
        found = convert(dir, &old).map_err(|cause| {
            let doing = "could not migrate to data format 2, which needs room for a copy of this \
                         file. Nothing is lost";
            io_error(&old, doing, std::io::Error::other(cause))
        })?;
        tracing::info!(?dir, format = directory::FORMAT_VERSION, "migrated the data directory");
    }
    // A start that was killed may have left the name of the log or of the format file unsynced.
    leasehold_util::durable::sync_parent(&old)
        .map_err(|cause| io_error(dir, "could not sync the directory", cause))?;
    if old.exists() {
        fs::remove_file(&old)
            .map_err(|cause| io_error(&old, "could not remove the file", cause))?;
    }
    Ok(found)
}

fn convert(dir: &Path, old: &Path) -> Result<Found, OpenError> {
    let image = format1::read(old)?;
    // The copy of an earlier try would take the room of this one.
    let _ = fs::remove_file(dir.join(log::FILE));
    directory::make(dir, log::FILE, |path| image.save(path))?;
    let found = read(dir, Format::Current)?;
    directory::write_format(dir)?;
    Ok(found)
}
