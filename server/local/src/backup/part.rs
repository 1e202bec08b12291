//! A *part*: the temporary file of a backup that is still being written.
//!
//! Each run of `leasehold backup` has its own part, named `NAME.RUN.part` with a random number for
//! `RUN`, so concurrent runs do not disturb each other. A run that is killed leaves its part
//! behind. To let later runs tell such a file from one that is in use, the writer holds a file lock
//! on it.

use leasehold_node::backup::{BackupError, BackupSummary, check};
use leasehold_util::durable;
use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where the file lock gives no answer, a part counts as abandoned once it has been unchanged for
/// this long. The packaged systemd service and Kubernetes CronJob end a run after this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// The number of digits of `RUN`, which is enough for any `u64`.
const RUN_DIGITS: usize = 20;

/// An open part. Dropping it removes the temporary name, and with it the file unless it was
/// published.
pub(super) struct Part {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl Part {
    /// Creates and locks a part for the final path `backup`.
    pub(super) fn create(backup: &Path) -> io::Result<Self> {
        // Use a random number, because runs in different containers can have the same process id.
        let run = RandomState::new().hash_one(std::process::id());
        let mut path = backup.to_owned();
        path.as_mut_os_string().push(format!(".{run:0RUN_DIGITS$}.part"));
        let file = File::create_new(&path)?;
        // Ignore a failure, so that backups also work on a file system without locks.
        let _ = file.try_lock();
        Ok(Self { file, path })
    }

    /// Reads the file back and verifies it. It uses the descriptor that holds the lock, because on
    /// SMB the lock blocks reads through any other.
    pub(super) fn check(&self) -> Result<BackupSummary, BackupError> {
        let mut reader = BufReader::new(&self.file);
        reader.rewind().map_err(BackupError::Read)?;
        check(reader)
    }

    /// Gives the file its final name, `backup`. Fails with `AlreadyExists` if that is taken. It
    /// uses a hard link where possible, because a rename would overwrite an existing file.
    pub(super) fn publish(&self, backup: &Path) -> io::Result<()> {
        match fs::hard_link(&self.path, backup) {
            Ok(()) => durable::sync_parent(backup),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(error),
            // Mounted object stores have no hard links. There, check for the name and then rename.
            Err(_) if backup.symlink_metadata().is_ok() => Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => durable::rename(&self.path, backup),
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // If this fails, a later run removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// Removes the parts that killed runs have left in `dir`. `is_ours` selects them by the final name
/// of their backup. Errors are ignored, because they are no reason to go without a new backup.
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
        // An empty file may be unlocked only because its writer has just created it, so only its
        // age counts.
        let is_abandoned =
            if found.len() == 0 { is_old } else { is_unlocked(&entry.path()).unwrap_or(is_old) };
        if is_abandoned {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Strips `.RUN` from `NAME.RUN`. Returns `None` for a name of another form.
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
