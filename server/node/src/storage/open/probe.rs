//! Inspects a redb database file without changing it.
//!
//! redb writes to a file when it opens it, for example to repair it after a crash. But a node that
//! refuses its data directory must leave the files as they are. So the file is opened through an
//! `Overlay`, which keeps all writes in memory.

use super::{OpenError, io_error};
use crate::storage::fatal::AnyError;
use crate::storage::overlay::Overlay;
use redb::{Database, ReadableDatabase, ReadableTableMetadata};
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

/// The size of redb's cache during a probe. A sequential scan needs little.
const CACHE_BYTES: usize = 4 << 20;

/// Opens the file through an overlay, verifies every page checksum, and runs `look`.
pub(crate) fn probe<T, E: Into<AnyError>>(
    path: &Path,
    look: impl FnOnce(&Database) -> Result<T, E>,
) -> Result<T, OpenError> {
    let file =
        File::open(path).map_err(|cause| io_error(path, "could not open the file", cause))?;
    let overlay =
        Overlay::new(file).map_err(|cause| io_error(path, "could not read the file", cause))?;
    let run = || -> Result<T, AnyError> {
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(overlay)?;
        look(&db).map_err(Into::into)
    };
    // redb may panic on a file that was altered from outside. It has written only to the overlay,
    // so it is safe to catch the panic and report the file as damaged.
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(cause)) => Err(refused(path, &cause.to_string(), cause)),
        Err(_) => Err(OpenError::Refused {
            path: path.to_owned(),
            what: "the database file is damaged".to_owned(),
            cause: None,
        }),
    }
}

/// Whether all tables of the database are empty.
pub(super) fn is_empty(db: &Database) -> Result<bool, redb::Error> {
    let txn = db.begin_read()?;
    for table in txn.list_tables()? {
        if !txn.open_untyped_table(table)?.is_empty()? {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn refused(path: &Path, what: &str, cause: impl Into<AnyError>) -> OpenError {
    OpenError::Refused { path: path.to_owned(), what: what.to_owned(), cause: Some(cause.into()) }
}
