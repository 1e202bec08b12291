//! The data directory's lock, format file and barrier, and the creation of its files.

use super::{OpenError, io_error, probe};
use leasehold_util::durable;
use redb::Database;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";
const FORMAT: &str = "format";
const BARRED: &str = "barred";
/// The most that is read of a barrier file.
const WHY_BYTES_MAX: u64 = 4_096;
/// Appended to the name of a file until it is complete.
const UNFINISHED: &str = ".new";

/// Raised when an older binary could not use what a newer one writes.
pub const FORMAT_VERSION: u32 = 1;
const FORMAT_PREFIX: &str = "leasehold data format ";

/// Makes the tables of a new file.
pub(super) type Create = fn(&Database) -> Result<(), redb::Error>;

/// The exclusive lock on the directory.
#[derive(Debug)]
pub(crate) struct DirHold {
    /// The kernel releases it however the process ends.
    _lock: File,
}

/// Locks the directory, creating it if needed.
pub(crate) fn take(dir: &Path) -> Result<DirHold, OpenError> {
    if let Some(file) = dir.ancestors().find(|path| path.is_file()) {
        return Err(OpenError::NotADirectory { path: file.to_owned() });
    }
    fs::create_dir_all(dir)
        .map_err(|cause| io_error(dir, "could not make the directory", cause))?;
    let path = dir.join(LOCK);
    let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let lock = lock.map_err(|cause| io_error(&path, "could not open the lock file", cause))?;
    match lock.try_lock() {
        Ok(()) => Ok(DirHold { _lock: lock }),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(cause)) => Err(io_error(&path, "could not lock", cause)),
    }
}

/// A file that stops any node from starting on the directory. It contains the reason.
#[derive(Debug)]
pub(crate) struct Barrier {
    path: PathBuf,
}

impl Barrier {
    /// Creates the barrier durably.
    pub(crate) fn put(dir: &Path, why: &str) -> Result<Self, OpenError> {
        let path = dir.join(BARRED);
        write_line(&path, why)?;
        Ok(Self { path })
    }

    /// Removes the barrier durably.
    pub(crate) fn lift(self) -> Result<(), OpenError> {
        let lifted = fs::remove_file(&self.path).and_then(|()| durable::sync_parent(&self.path));
        lifted.map_err(|cause| io_error(&self.path, "could not remove", cause))
    }

    /// Refuses a barred directory.
    pub(super) fn check(dir: &Path) -> Result<(), OpenError> {
        let path = dir.join(BARRED);
        let mut why = Vec::new();
        match File::open(&path).and_then(|file| file.take(WHY_BYTES_MAX).read_to_end(&mut why)) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(cause) => Err(io_error(&path, "could not read", cause)),
            Ok(_) => {
                let why = String::from_utf8_lossy(&why).trim().to_owned();
                Err(OpenError::Barred { path, why })
            }
        }
    }
}

/// Checks barrier, format and the presence of `files`. Creates nothing.
pub(crate) fn check(dir: &Path, files: &[&str]) -> Result<(), OpenError> {
    Barrier::check(dir)?;
    let format = dir.join(FORMAT);
    let text =
        fs::read_to_string(&format).map_err(|cause| io_error(&format, "could not read", cause))?;
    check_format(&format, &text)?;
    let missing = files.iter().map(|file| dir.join(file)).find(|path| !path.exists());
    missing.map_or(Ok(()), |path| Err(OpenError::Missing { path }))
}

/// Writes the format file, then gives the unfinished `files` their final names in order.
pub(crate) fn complete(dir: &Path, files: &[&str]) -> Result<(), OpenError> {
    let format = dir.join(FORMAT);
    write_format(&format)?;
    for file in files {
        let path = dir.join(file);
        fs::rename(unfinished(&path), &path)
            .map_err(|cause| io_error(&path, "could not name the file", cause))?;
    }
    durable::sync_parent(&format)
        .map_err(|cause| io_error(dir, "could not sync the directory", cause))
}

/// Removes `files`, finished or not, and only then the barrier. Returns whether all are gone.
pub(crate) fn clear(dir: &Path, files: &[&str]) -> bool {
    let data = files.iter().flat_map(|file| [dir.join(file), unfinished(&dir.join(file))]);
    let mut all = data.chain([FORMAT, BARRED, LOCK].map(|file| dir.join(file)));
    all.all(|path| fs::remove_file(&path).is_ok() || !path.exists())
}

/// Checks the format and the presence of the files, or creates them in a new directory.
///
/// `last` is created last and marks the directory as complete. If a crash came before that, the
/// other files are still empty.
pub(super) fn ensure_files(
    dir: &Path,
    files: &[(&str, Create)],
    last: (&str, Create),
) -> Result<(), OpenError> {
    let all = || files.iter().chain([&last]);
    let format = dir.join(FORMAT);
    match fs::read_to_string(&format) {
        Ok(text) => check_format(&format, &text)?,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
            if all().any(|(name, _)| dir.join(name).exists()) {
                return Err(OpenError::NoFormat { path: format });
            }
            write_format(&format)?;
        }
        Err(cause) => return Err(io_error(&format, "could not read", cause)),
    }
    if dir.join(last.0).exists() {
        let missing = files.iter().map(|(name, _)| dir.join(name)).find(|path| !path.exists());
        return missing.map_or(Ok(()), |path| Err(OpenError::Missing { path }));
    }
    files.iter().try_for_each(|(name, create)| {
        let path = dir.join(name);
        if path.exists() { refuse_used(&path, &dir.join(last.0)) } else { make(dir, name, *create) }
    })?;
    make(dir, last.0, last.1)
}

fn check_format(path: &Path, text: &str) -> Result<(), OpenError> {
    let found = text.trim_end().strip_prefix(FORMAT_PREFIX).unwrap_or("unknown").to_owned();
    if found.parse() == Ok(FORMAT_VERSION) {
        return Ok(());
    }
    Err(OpenError::Format { path: path.to_owned(), found, reads: FORMAT_VERSION })
}

fn write_format(path: &Path) -> Result<(), OpenError> {
    write_line(path, &format!("{FORMAT_PREFIX}{FORMAT_VERSION}"))
}

fn write_line(path: &Path, text: &str) -> Result<(), OpenError> {
    durable::write_line(path, &unfinished(path), text)
        .map_err(|cause| io_error(path, "could not write", cause))
}

/// If another file has content, `last` was lost and must not be recreated empty.
fn refuse_used(path: &Path, last: &Path) -> Result<(), OpenError> {
    if probe::probe(path, probe::is_empty)? {
        return Ok(());
    }
    Err(OpenError::Missing { path: last.to_owned() })
}

/// Creates a file under a temporary name, so that a crash leaves no partial file.
fn make(dir: &Path, name: &str, create: Create) -> Result<(), OpenError> {
    let path = dir.join(name);
    let unfinished = unfinished(&path);
    let doing = "could not make the file";
    match fs::remove_file(&unfinished) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
            return Err(io_error(&unfinished, doing, cause));
        }
        _ => {}
    }
    create_database(&unfinished, create)
        .map_err(|cause| io_error(&path, doing, io::Error::other(cause)))?;
    durable::rename(&unfinished, &path).map_err(|cause| io_error(&path, doing, cause))
}

pub(crate) fn create_database(
    path: &Path,
    create: impl FnOnce(&Database) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let db = Database::create(path)?;
    create(&db)?;
    Ok(db.close()?)
}

pub(crate) fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    PathBuf::from(name)
}
