//! Creates the files of a new data directory, and manages three small files in it.
//!
//! `lock` keeps a second process out of the directory. `format` names the version of the
//! directory's layout. `barred`, the *barrier*, exists only if no node may start on the directory,
//! and says why.

use super::{OpenError, io_error, probe};
use crate::storage::log::{self, Image};
use crate::storage::watermark;
use leasehold_util::durable;
use redb::Database;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";
pub(crate) const FORMAT: &str = "format";
const BARRED: &str = "barred";
/// The name of a marker file that exists only while the files of a new directory are being created.
pub(super) const CREATING: &str = "creating";
/// The name of the file that reserved disk space in data format 1. The reserve is now inside the
/// log's file.
pub(crate) const OLD_RESERVE: &str = "reserve";
/// The most bytes that are read from a barrier file as its reason.
const WHY_BYTES_MAX: u64 = 4_096;
/// The suffix of a file's temporary name while the file is being written.
const UNFINISHED: &str = ".new";

/// The version of the data directory's format. It is raised when an older binary could not use what
/// a newer one writes.
pub const FORMAT_VERSION: u32 = 2;
const FORMAT_PREFIX: &str = "leasehold data format ";

/// The data formats that this release can open. They differ only in how the Raft log is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    First,
    Current,
}

impl Format {
    pub(crate) fn log_file(self) -> &'static str {
        if self == Self::First { "log.redb" } else { log::FILE }
    }
}

/// Whether there is a log of any format.
fn has_log(dir: &Path) -> bool {
    [Format::First, Format::Current].iter().any(|format| dir.join(format.log_file()).exists())
}

/// A function that creates the tables in a new redb file.
pub(super) type Create = fn(&Database) -> Result<(), redb::Error>;

/// The exclusive lock on the directory.
#[derive(Debug)]
pub(crate) struct DirLock {
    /// The open lock file. The kernel releases its lock when the process ends, even after a crash.
    _lock: File,
}

/// Locks the directory, creating it if needed.
pub(crate) fn take(dir: &Path) -> Result<DirLock, OpenError> {
    if let Some(file) = dir.ancestors().find(|path| path.is_file()) {
        return Err(OpenError::NotADirectory { path: file.to_owned() });
    }
    let new: Vec<_> = dir.ancestors().take_while(|path| !path.exists()).collect();
    let made =
        fs::create_dir_all(dir).and_then(|()| new.into_iter().try_for_each(durable::sync_parent));
    made.map_err(|cause| io_error(dir, "could not create the directory", cause))?;
    let path = dir.join(LOCK);
    let lock = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let lock = lock.map_err(|cause| io_error(&path, "could not open the lock file", cause))?;
    match lock.try_lock() {
        Ok(()) => Ok(DirLock { _lock: lock }),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(cause)) => Err(io_error(&path, "could not lock the file", cause)),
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
        lifted.map_err(|cause| io_error(&self.path, "could not remove the file", cause))
    }

    /// Refuses a barred directory.
    pub(crate) fn check(dir: &Path) -> Result<(), OpenError> {
        let path = dir.join(BARRED);
        let mut why = Vec::new();
        match File::open(&path).and_then(|file| file.take(WHY_BYTES_MAX).read_to_end(&mut why)) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(cause) => Err(io_error(&path, "could not read the file", cause)),
            Ok(_) => {
                let why = String::from_utf8_lossy(&why).trim().to_owned();
                Err(OpenError::Barred { path, why })
            }
        }
    }
}

/// Checks that the directory is not barred, has a known format, and contains the log and all
/// `files`. Returns the format, and creates nothing.
fn check(dir: &Path, files: &[&str]) -> Result<Format, OpenError> {
    Barrier::check(dir)?;
    let format = read_format(dir)?;
    let mut paths = files.iter().copied().chain([format.log_file()]).map(|file| dir.join(file));
    paths.find(|path| !path.exists()).map_or(Ok(format), |path| Err(OpenError::Missing { path }))
}

/// Writes the format file, then gives the unfinished `files` their final names in order.
pub(crate) fn complete(dir: &Path, files: &[&str]) -> Result<(), OpenError> {
    let format = dir.join(FORMAT);
    write_format(dir)?;
    for file in files {
        let path = dir.join(file);
        fs::rename(unfinished(&path), &path)
            .map_err(|cause| io_error(&path, "could not rename the file", cause))?;
    }
    durable::sync_parent(&format)
        .map_err(|cause| io_error(dir, "could not sync the directory", cause))
}

/// Removes `files` under their final and temporary names, and then the format file, the barrier and
/// the lock file. Returns whether all are gone.
///
/// It stops at the first failure. So the barrier stays as long as any data file does, and no node
/// starts on the remains.
pub(crate) fn clear(dir: &Path, files: &[&str]) -> bool {
    let data = files.iter().flat_map(|file| [dir.join(file), unfinished(&dir.join(file))]);
    let mut all = data.chain([FORMAT, BARRED, LOCK].map(|file| dir.join(file)));
    all.all(|path| fs::remove_file(&path).is_ok() || !path.exists())
}

/// Checks the format and the presence of the files, or creates them in a new directory.
///
/// A missing log has two possible causes. The log is created last, so a crash may have interrupted
/// the creation, which can safely be resumed. Or the log was lost, and an empty one would make the
/// node forget its grants. The other files cannot tell which, because they stay empty for a while
/// after the first grants. So the creation is resumed only if the marker [`CREATING`] exists.
/// Format 1 had no marker, so there it is enough that the other files are empty.
pub(super) fn ensure_files(dir: &Path, files: [(&str, Create); 2]) -> Result<Format, OpenError> {
    let marker = dir.join(CREATING);
    if !has_log(dir) {
        create_files(dir, files, &marker)?;
    }
    let format = check(dir, &files.map(|(name, _)| name))?;
    if marker.exists() {
        let removed = fs::remove_file(&marker).and_then(|()| durable::sync_parent(&marker));
        removed.map_err(|cause| io_error(&marker, "could not remove the file", cause))?;
    }
    Ok(format)
}

fn create_files(dir: &Path, files: [(&str, Create); 2], marker: &Path) -> Result<(), OpenError> {
    let (there, missing): (Vec<_>, _) = files.into_iter().partition(|it| dir.join(it.0).exists());
    if there.is_empty() && dir.join(watermark::FILE).exists() {
        return Err(OpenError::Gone { path: dir.to_owned() });
    }
    if !there.is_empty() || dir.join(FORMAT).exists() {
        let format = read_format(dir)?;
        let log = dir.join(format.log_file());
        if format == Format::Current && !there.is_empty() && !marker.exists() {
            return Err(OpenError::Missing { path: log });
        }
        there.iter().try_for_each(|(name, _)| refuse_used(&dir.join(name), &log))?;
    }
    write_line(marker, "the files of this directory are not complete yet")?;
    write_format(dir)?;
    for (name, create) in missing {
        make(dir, name, |path| create_database(path, create).map_err(io::Error::other))?;
    }
    make(dir, log::FILE, |path| Image::new(crate::runtime::random())?.save(path))
}

pub(crate) fn read_format(dir: &Path) -> Result<Format, OpenError> {
    let path = dir.join(FORMAT);
    let text = fs::read(&path).map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => OpenError::NoFormat { path: path.clone() },
        _ => io_error(&path, "could not read the file", cause),
    })?;
    let text = String::from_utf8_lossy(&text);
    match text.trim_end().strip_prefix(FORMAT_PREFIX).and_then(|found| found.parse().ok()) {
        Some(1) => Ok(Format::First),
        Some(FORMAT_VERSION) => Ok(Format::Current),
        Some(found) if found > FORMAT_VERSION => {
            Err(OpenError::Format { path, found: found.to_string(), reads: FORMAT_VERSION })
        }
        _ => Err(OpenError::Refused {
            path,
            what: "the file does not contain a valid data format version".to_owned(),
            cause: None,
        }),
    }
}

pub(super) fn write_format(dir: &Path) -> Result<(), OpenError> {
    write_line(&dir.join(FORMAT), &format!("{FORMAT_PREFIX}{FORMAT_VERSION}"))
}

fn write_line(path: &Path, text: &str) -> Result<(), OpenError> {
    durable::write_line(path, &unfinished(path), text)
        .map_err(|cause| io_error(path, "could not write the file", cause))
}

/// Fails with the file `last` as missing if the database at `path` has any rows. The node has run
/// in that case, so `last` was lost, and must not be created again empty.
fn refuse_used(path: &Path, last: &Path) -> Result<(), OpenError> {
    if probe::probe(path, probe::is_empty)? {
        return Ok(());
    }
    Err(OpenError::Missing { path: last.to_owned() })
}

/// Creates a file under a temporary name, so that a crash leaves no partial file.
pub(super) fn make(
    dir: &Path,
    name: &str,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), OpenError> {
    let path = dir.join(name);
    let unfinished = unfinished(&path);
    let doing = "could not create the file";
    match fs::remove_file(&unfinished) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
            return Err(io_error(&unfinished, doing, cause));
        }
        _ => {}
    }
    // Delete a partly written file after a failure. If the disk is full, it would keep it full.
    let made = create(&unfinished).inspect_err(|_| drop(fs::remove_file(&unfinished)));
    made.map_err(|cause| io_error(&path, doing, cause))?;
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

/// Deletes the reserve file of data format 1, so that the new log can use its space. The caller
/// holds the directory's lock.
pub(super) fn remove_old_reserve(dir: &Path) {
    // An error is ignored, because a leftover file only wastes space.
    let _ = fs::remove_file(dir.join(OLD_RESERVE));
}
