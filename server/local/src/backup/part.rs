//! A backup that is still being written. Each run has its own, and holds a lock on it.

use leasehold_node::backup::{BackupError, BackupSummary, check};
use leasehold_util::durable;
use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where no lock tells, a part this old has no writer: the timer and the CronJob end one by then.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// Enough for any `u64`.
const RUN_DIGITS: usize = 20;

/// The file `NAME.RUN.part`. Dropping it removes that name.
pub(super) struct Part {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl Part {
    pub(super) fn create(backup: &Path) -> io::Result<Self> {
        // The process id alone is the same in every container.
        let run = RandomState::new().hash_one(std::process::id());
        let mut path = backup.to_owned();
        path.as_mut_os_string().push(format!(".{run:0RUN_DIGITS$}.part"));
        let file = File::create_new(&path)?;
        // A file system without locks must still take backups.
        let _ = file.try_lock();
        Ok(Self { file, path })
    }

    /// Reads the file back through its own descriptor: on SMB the lock shuts out any other.
    pub(super) fn check(&self) -> Result<BackupSummary, BackupError> {
        let mut reader = BufReader::new(&self.file);
        reader.rewind().map_err(BackupError::Read)?;
        check(reader)
    }

    /// Gives the file its name. Fails with `AlreadyExists` if that is taken.
    pub(super) fn publish(&self, backup: &Path) -> io::Result<()> {
        match fs::hard_link(&self.path, backup) {
            Ok(()) => durable::sync_parent(backup),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(error),
            // Mounted object stores have no hard links.
            Err(_) if backup.symlink_metadata().is_ok() => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => durable::rename(&self.path, backup),
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // If this fails, the next run removes it.
        let _ = fs::remove_file(&self.path);
    }
}

/// Removes what killed runs have left of the backups whose names `is_ours` accepts. A failure
/// here is no reason to go without a backup.
pub(super) fn remove_abandoned(dir: &Path, is_ours: impl Fn(&str) -> bool) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.strip_suffix(".part").and_then(without_run).is_some_and(&is_ours) {
            continue;
        }
        let Some(found) = entry.metadata().ok().filter(fs::Metadata::is_file) else { continue };
        let age = found.modified().ok().and_then(|at| at.elapsed().ok());
        let is_old = age.is_some_and(|age| age > ABANDONED_AFTER);
        // The writer of an empty file may be about to lock it.
        let is_abandoned =
            if found.len() == 0 { is_old } else { is_unlocked(&entry.path()).unwrap_or(is_old) };
        if is_abandoned {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn without_run(stem: &str) -> Option<&str> {
    let (backup, run) = stem.rsplit_once('.')?;
    (run.len() == RUN_DIGITS && run.parse::<u64>().is_ok()).then_some(backup)
}

fn is_unlocked(path: &Path) -> io::Result<bool> {
    match File::open(path)?.try_lock_shared() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}
