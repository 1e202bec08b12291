//! The *floor note*: a small file with the highest token floor that a restore or recovery has used.
//!
//! A token floor is a number that all tokens of the new cluster exceed. The automatic floor is
//! computed from the wall clock. If the same data were restored twice, the second time on a clock
//! that is behind, the second cluster could issue the tokens of the first again. So each restore or
//! recovery records its floor here, and the next one chooses a higher floor whatever its clock
//! says.
//!
//! The file has two lines: `token_floor N`, and `at_ms N` with the time at which that floor was
//! chosen.

use super::new_directory::RestoreFailed;
use crate::runtime;
use leasehold_core::restore::UsedFloor;
use leasehold_util::durable;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The path of the note for a restore, in the directory of the backup.
///
/// All backups in a directory share one note, because they may come from one cluster or from its
/// successors. The file is hidden, so that a script which picks the newest file does not take it
/// for a backup.
pub(super) fn beside(backup: &Path) -> PathBuf {
    let backup = fs::canonicalize(backup).unwrap_or_else(|_| backup.to_owned());
    backup.with_file_name(".leasehold-token-floor")
}

/// The path of the note for a recovery, in the data directory. This file is not hidden, so that
/// `rm DIR/*` still empties the directory.
pub(super) fn inside(dir: &Path) -> PathBuf {
    dir.join("token-floor")
}

/// Returns `None` if there is no note, and fails if it is unreadable or damaged.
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

/// Whether [`read`] failed because this user may not read the note. Such a note may be intact, so
/// it must not be overwritten.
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
