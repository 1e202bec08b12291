//! Reads the log of either data format, and migrates a directory from format 1.

use super::directory::{self, Format};
use super::{OpenError, format1, io_error, probe};
use crate::storage::log::{self, Found};
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

/// Reads and checks the log in `dir`, without changing any file. A log of format 1 is converted in
/// memory.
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

/// Refuses a log that has commands of a higher version than this release can apply. `knows` is the
/// highest version that it can.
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

/// Migrates the log from format 1 if needed, deletes the old file, and returns the log in the
/// current format.
///
/// The format file decides which of the two logs is valid, and is changed only when the new log is
/// complete. Until then the old release can still run on the directory and extend the old log. So
/// an interrupted migration starts again from the old log.
pub(super) fn migrate(dir: &Path, format: Format, mut found: Found) -> Result<Found, OpenError> {
    let old = dir.join(Format::First.log_file());
    if format == Format::First {
        // `found` is a converted copy of the log in memory. Free it before `convert` makes another.
        drop(found);
        found = convert(dir, &old).map_err(|cause| {
            let doing = "could not migrate to data format 2, which needs room for a copy of this \
                         file. Nothing is lost";
            io_error(&old, doing, std::io::Error::other(cause))
        })?;
        tracing::info!(?dir, format = directory::FORMAT_VERSION, "migrated the data directory");
    }
    // Sync the directory before the old log is deleted. An earlier start may have been killed
    // before it synced the rename of the new log or of the format file, and a power cut could still
    // undo that.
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
    // Delete the new log of an interrupted migration first, so that its disk space is available for
    // this attempt.
    let _ = fs::remove_file(dir.join(log::FILE));
    directory::make(dir, log::FILE, |path| image.save(path))?;
    let found = read(dir, Format::Current)?;
    directory::write_format(dir)?;
    Ok(found)
}
