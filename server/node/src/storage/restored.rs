//! The file `restored`, which tells whether a restored or recovered directory has granted anything.
//!
//! The file holds the value of the token counter at the end of the restore. While the table's last
//! token still equals that number, nothing has been granted. If the file is missing or unreadable,
//! the directory counts as used. That is the safe mistake, because an unused directory may be given
//! up in favour of another cluster.

use crate::storage::open::{OpenError, directory, io_error};
use leasehold_core::LockTable;
use leasehold_util::durable;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "restored";

#[derive(Debug)]
pub(crate) struct RestoreMark {
    dir: PathBuf,
    last_token: Mutex<Option<u64>>,
}

/// Writes the file `restored`, which says that the directory has reached `last_token` without
/// granting anything. Blocks the calling thread.
pub(crate) fn write(dir: &Path, last_token: u64) -> Result<(), OpenError> {
    let path = dir.join(FILE);
    durable::write_line(&path, &directory::unfinished(&path), &last_token.to_string())
        .map_err(|cause| io_error(&path, "could not write the file", cause))
}

impl RestoreMark {
    /// Reads the file `restored` in `dir`, if there is one. Blocks the calling thread.
    pub(crate) fn read(dir: &Path) -> Self {
        let text = leasehold_util::file::text(&dir.join(FILE)).unwrap_or_default();
        Self { dir: dir.to_owned(), last_token: Mutex::new(text.trim().parse().ok()) }
    }

    pub(crate) fn is_unused(&self, table: &LockTable) -> bool {
        *self.last_token.lock() == Some(table.last_token().0)
    }

    /// Stores a new `last_token`, after the counter of an unused directory has skipped ahead, by a
    /// token jump or to a token floor. That is no grant, but without this update the directory
    /// would count as used. Blocks the calling thread.
    pub(crate) fn follow_jump(&self, last_token: u64) {
        *self.last_token.lock() = Some(last_token);
        if let Err(error) = write(&self.dir, last_token) {
            tracing::debug!(%error, "from its next start on, this directory counts as used");
        }
    }
}
