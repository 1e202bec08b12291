//! The file `restored`, which tells whether a restored or recovered directory has granted anything.
//!
//! It holds the token counter as the restore has left it. Whatever else is in the file, or if it is
//! missing, the directory counts as used: that mistake costs nobody any data.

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

/// Marks a directory whose counter stands at `last_token` without a grant. Blocks.
pub(crate) fn write(dir: &Path, last_token: u64) -> Result<(), OpenError> {
    let path = dir.join(FILE);
    durable::write_line(&path, &directory::unfinished(&path), &last_token.to_string())
        .map_err(|cause| io_error(&path, "could not write the file", cause))
}

impl RestoreMark {
    /// Blocks.
    pub(crate) fn read(dir: &Path) -> Self {
        let text = leasehold_util::file::text(&dir.join(FILE)).unwrap_or_default();
        Self { dir: dir.to_owned(), last_token: Mutex::new(text.trim().parse().ok()) }
    }

    pub(crate) fn is_unused(&self, table: &LockTable) -> bool {
        *self.last_token.lock() == Some(table.last_token().0)
    }

    /// The counter of an unused directory has jumped, which is no grant. Blocks.
    pub(crate) fn follow_jump(&self, last_token: u64) {
        *self.last_token.lock() = Some(last_token);
        if let Err(error) = write(&self.dir, last_token) {
            tracing::debug!(%error, "from its next start on, this directory counts as used");
        }
    }
}
