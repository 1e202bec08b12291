//! Creates and opens the redb file in which a `RedbFence` keeps the highest token of each resource.
//!
//! An empty fence accepts every stale token, so a damaged, truncated or foreign file must never be
//! taken for a new one. A new file is therefore built under a temporary name, and gets its real
//! name only when it is complete. Any file under the real name that is not a valid fence is an
//! error.
//!
//! The file also holds the *clean-shutdown mark*. Opening removes the mark, and an orderly close
//! sets it again. So the next process can tell whether writes may have been left in flight.

use super::tables::{self, FORMAT, Tables};
use super::watched::Watched;
use ::redb::backends::FileBackend;
use ::redb::{Database, DatabaseError, ReadableDatabase, StorageBackend};
use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The size of redb's page cache. It is enough for the upper levels of a B-tree with a million
/// rows. redb's default would be a gigabyte.
const CACHE_BYTES: usize = 64 << 20;

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// An I/O error.
    #[error("{}: {doing}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The failed operation.
        doing: &'static str,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// Another fence has the file, in this process or in another one.
    #[error("{}: the fence file is already open in this or another process", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a fence. It was left unchanged.
    #[error("{}: the file is not a fence file", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The error of redb, if this is not a redb file.
        #[source]
        cause: Option<Box<dyn Error + Send + Sync>>,
    },
    /// The file was written by a release with another file format.
    #[error("{}: the fence file has format {found}, and this release reads format {reads}", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The format that it has.
        found: u64,
        /// The format that this release reads.
        reads: u64,
    },
    /// The file is damaged. Deleting it loses all recorded tokens.
    #[error("{}: the fence file is corrupt", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The error of redb, if any.
        #[source]
        cause: Option<Box<dyn Error + Send + Sync>>,
    },
}

/// Opens or reopens the file. Returns the database, and whether it had the clean-shutdown mark.
pub(super) type Opener = Box<dyn Fn() -> Result<(Database, bool), OpenError> + Send + Sync>;

/// The [`Opener`] for `path`. The databases that it opens set `sync_failed` if a sync fails.
pub(super) fn opener(path: &Path, sync_failed: Arc<AtomicBool>) -> Opener {
    let path = path.to_owned();
    Box::new(move || {
        let doing = "could not open the fence file";
        let file = File::options().read(true).write(true).open(&path);
        let file = file.map_err(|cause| io_error(&path, doing, cause))?;
        if file.metadata().map_err(|cause| io_error(&path, doing, cause))?.len() == 0 {
            // redb would treat an empty file as a new database, whose tokens are all gone.
            return Err(OpenError::Foreign { path: path.clone(), cause: None });
        }
        let backend = FileBackend::new(file);
        open(&path, Watched { backend, sync_failed: Arc::clone(&sync_failed) })
    })
}

/// Creates a missing file atomically. Safe against a crash and a concurrent creator.
pub(super) fn ensure(path: &Path) -> Result<(), OpenError> {
    if path
        .try_exists()
        .map_err(|cause| io_error(path, "could not check whether the fence file exists", cause))?
    {
        return Ok(());
    }
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(format!(".new-{}-{:x}", std::process::id(), fastrand::u64(..)));
    let unfinished = PathBuf::from(unfinished);
    let made = build(&unfinished).and_then(|()| link(&unfinished, path));
    let removed = fs::remove_file(&unfinished);
    made.and(removed).map_err(|cause| io_error(path, "could not create the fence file", cause))
}

/// Writes a fence file without tokens, marked as closed cleanly.
fn build(path: &Path) -> io::Result<()> {
    let run = || -> Result<(), ::redb::Error> {
        let db = Database::create(path)?;
        let txn = db.begin_write()?;
        let mut tables = Tables::open(&txn)?;
        tables.format()?;
        tables.mark(true)?;
        drop(tables);
        txn.commit()?;
        Ok(db.close()?)
    };
    run().map_err(io::Error::other)
}

/// Gives the finished file its real name. Unlike a rename, a hard link never replaces a file that
/// another process has created meanwhile.
fn link(unfinished: &Path, path: &Path) -> io::Result<()> {
    match fs::hard_link(unfinished, path) {
        // `AlreadyExists` is no error: another process has created the fence file first.
        Err(cause) if cause.kind() != io::ErrorKind::AlreadyExists => return Err(cause),
        _ => {}
    }
    leasehold_util::durable::sync_parent(path)
}

/// Opens the database, checks its integrity, and removes the clean-shutdown mark. Also returns
/// whether the mark was there.
pub(super) fn open(
    path: &Path,
    backend: impl StorageBackend,
) -> Result<(Database, bool), OpenError> {
    let run = move || {
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend)
            .map_err(|cause| open_error(path, cause))?;
        let clean = begin(path, &db)?;
        Ok((db, clean))
    };
    // redb may panic on a damaged file.
    catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|_| Err(OpenError::Damaged { path: path.to_owned(), cause: None }))
}

/// Checks that the database is a fence in this release's format. Then removes the clean-shutdown
/// mark, and returns whether it was there.
fn begin(path: &Path, db: &Database) -> Result<bool, OpenError> {
    let fail = |cause: ::redb::Error| failed(path, cause);
    let found = db.begin_read().map_err(Into::into).and_then(|txn| tables::format(&txn));
    match found.map_err(fail)? {
        None => return Err(OpenError::Foreign { path: path.to_owned(), cause: None }),
        Some(FORMAT) => {}
        Some(found) => {
            return Err(OpenError::Format { path: path.to_owned(), found, reads: FORMAT });
        }
    }
    let mark = || -> Result<bool, ::redb::Error> {
        let txn = db.begin_write()?;
        let clean = Tables::open(&txn)?.begin()?;
        txn.commit()?;
        Ok(clean)
    };
    mark().map_err(fail)
}

fn open_error(path: &Path, cause: DatabaseError) -> OpenError {
    let path = path.to_owned();
    match cause {
        DatabaseError::DatabaseAlreadyOpen => OpenError::InUse { path },
        DatabaseError::Storage(::redb::StorageError::Io(cause))
            if cause.kind() == io::ErrorKind::InvalidData =>
        {
            OpenError::Foreign { path, cause: Some(cause.into()) }
        }
        cause => failed(&path, cause.into()),
    }
}

fn failed(path: &Path, cause: ::redb::Error) -> OpenError {
    match cause {
        ::redb::Error::Io(cause) => io_error(path, "could not read or write the fence file", cause),
        cause => OpenError::Damaged { path: path.to_owned(), cause: Some(cause.into()) },
    }
}

pub(super) fn io_error(path: &Path, doing: &'static str, cause: io::Error) -> OpenError {
    OpenError::Io { path: path.to_owned(), doing, cause }
}
