//! Names the backups in a directory, and deletes the old ones for `leasehold backup --keep`.
//!
//! A name contains the time in UTC, so the names sort by age. A run deletes only backups whose
//! names sort before its own, so concurrent runs cannot delete the newest backup. If the clock has
//! gone back, the backups with later names are kept and do not count towards `--keep`.
//!
//! Only backups of the same cluster are counted and deleted. Otherwise the empty cluster that
//! starts after a loss of data would delete the backups that the restore needs.

use super::part::Part;
use leasehold_cli::notice;
use leasehold_node::backup::{self, BackupError, BackupSummary};
use leasehold_wire::api::Time;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

/// How many consecutive seconds to try for a free name. Runs that start in the same second each
/// need their own.
const NAMES_TRIED: u64 = 100;

/// The file name for a time, such as `leasehold-20260131T020000Z.backup`.
pub(super) fn name_at(unix_seconds: u64) -> String {
    let time = Time(unix_seconds * 1_000).to_string().replace([':', '-'], "");
    format!("leasehold-{time:.15}Z.backup")
}

/// Whether [`name_at`] could have made this name.
pub(super) fn is_ours(name: &str) -> bool {
    let shape = |name: &str| name.replace(|it: char| it.is_ascii_digit(), "0");
    shape(name) == shape(&name_at(0))
}

/// Gives the finished temporary file `part` the first free name from `unix_seconds` on, and returns
/// its path.
pub(super) fn publish(part: &Part, dir: &Path, unix_seconds: u64) -> io::Result<PathBuf> {
    for second in unix_seconds..unix_seconds + NAMES_TRIED {
        let path = dir.join(name_at(second));
        match part.publish(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            published => return published.map(|()| path),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Deletes the oldest backups of `cluster`, so that `keep` remain, including the one at `new`.
pub(super) fn prune(new: &Path, cluster: Option<&str>, keep: usize) -> io::Result<()> {
    older_of_cluster(new, cluster)?.iter().skip(keep - 1).try_for_each(|path| remove(path))
}

/// Frees space on a full volume for the backup `new`, which does not exist yet, by keeping only
/// `keep - 1` older ones.
///
/// The new backup may still fail. So the newest backup that passes its check is never deleted, and
/// neither is a newer one that could not be checked.
pub(super) fn make_room(new: &Path, cluster: Option<&str>, keep: usize) -> io::Result<()> {
    let mut has_good = false;
    // The list is newest first, so `newer` counts the backups in it that are newer than `path`.
    for (newer, path) in older_of_cluster(new, cluster)?.iter().enumerate() {
        if !has_good {
            let checked = check(path);
            has_good = checked.is_ok();
            if !checked.is_err_and(|error| is_damage(&error)) {
                continue;
            }
        }
        if newer + 1 >= keep {
            remove(path)?;
        }
    }
    Ok(())
}

fn check(path: &Path) -> Result<BackupSummary, BackupError> {
    let file = File::open(path).map_err(BackupError::Read)?;
    backup::check(BufReader::new(file))
}

/// Whether the error proves that a file is useless. After any other error, another user or a newer
/// release may still be able to read it.
fn is_damage(error: &BackupError) -> bool {
    matches!(
        error,
        BackupError::NoBackup | BackupError::CutOff { .. } | BackupError::Damaged { .. }
    )
}

/// The backups of `cluster` that are older than `new`, the newest first. Warns if there are also
/// unreadable ones or ones of other clusters, which are never deleted.
fn older_of_cluster(new: &Path, cluster: Option<&str>) -> io::Result<Vec<PathBuf>> {
    let is_own = |path: &PathBuf| cluster.is_some() && cluster_of(path).as_deref() == cluster;
    let (own, mut others): (Vec<_>, Vec<_>) = older_than(new)?.into_iter().partition(is_own);
    // Another run may have removed a file before it could be read.
    others.retain(|path| path.exists());
    if let Some(newest) = others.first() {
        notice::warning(&format!(
            "--keep leaves backups that are from another cluster or unreadable, and found {}, of \
             which the newest is {}: delete them yourself once you no longer need them",
            others.len(),
            newest.display()
        ));
    }
    Ok(own)
}

fn cluster_of(path: &Path) -> Option<String> {
    backup::cluster_of(File::open(path).ok()?).ok()?
}

/// The backups in the directory of `new` whose names sort before it, the newest first.
fn older_than(new: &Path) -> io::Result<Vec<PathBuf>> {
    let mut older = Vec::new();
    for entry in fs::read_dir(new.parent().unwrap_or(new))? {
        let entry = entry?;
        let path = entry.path();
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        if is_file && is_ours(&entry.file_name().to_string_lossy()) && path.as_path() < new {
            older.push(path);
        }
    }
    older.sort();
    older.reverse();
    Ok(older)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        // A concurrent run has already deleted the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
