//! A file with the highest token floor that was used, so that the next one is higher by any clock.

use super::new_directory::RestoreFailed;
use crate::runtime;
use leasehold_core::restore::UsedFloor;
use leasehold_util::durable;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// One note serves all backups of a directory: they may come from one service or its successors.
/// It is hidden from scripts that pick the newest file.
pub(super) fn beside(backup: &Path) -> PathBuf {
    let backup = fs::canonicalize(backup).unwrap_or_else(|_| backup.to_owned());
    backup.with_file_name(".leasehold-token-floor")
}

/// Not hidden, so that `rm DIR/*` still empties a data directory.
pub(super) fn inside(dir: &Path) -> PathBuf {
    dir.join("token-floor")
}

pub(super) fn read(path: &Path) -> Result<Option<UsedFloor>, RestoreFailed> {
    let failed = |cause| RestoreFailed::FloorNote { path: path.to_owned(), cause };
    match File::open(path).and_then(|file| io::read_to_string(file.take(256))) {
        Ok(text) => {
            parse(&text).map(Some).ok_or_else(|| failed(io::Error::other("the file is damaged")))
        }
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(failed(cause)),
    }
}

/// Whether [`read`] failed for lack of rights. Such a note may be intact.
pub(super) fn is_private(failure: &RestoreFailed) -> bool {
    let RestoreFailed::FloorNote { cause, .. } = failure else { return false };
    cause.kind() == io::ErrorKind::PermissionDenied
}

fn parse(text: &str) -> Option<UsedFloor> {
    let words: Vec<_> = text.split_whitespace().collect();
    let ["token_floor", floor, "at_ms", at_ms] = words[..] else { return None };
    Some(UsedFloor { floor: floor.parse().ok()?, at_ms: at_ms.parse().ok()? })
}

pub(super) fn write(path: &Path, UsedFloor { floor, at_ms }: UsedFloor) -> io::Result<()> {
    let temporary = path.with_extension(format!("{:x}", runtime::random()));
    durable::write_line(path, &temporary, &format!("token_floor {floor}\nat_ms {at_ms}"))
}
