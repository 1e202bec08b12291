//! The names of the backups in a directory, and which of them `--keep` removes.
//!
//! A run removes only names before its own, so the newest backup survives concurrent runs.
//! After the clock has gone back, those that seem to be newer stay and do not count.
//!
//! Only backups of the same cluster count and are removed. Otherwise the empty cluster that starts
//! after a loss of data would remove the backups that the restore needs.

use super::part::Part;
use leasehold_cli::notice;
use leasehold_node::backup::{self, BackupError, BackupSummary};
use leasehold_wire::api::Time;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

/// More runs than this do not begin in one second.
const NAMES_TRIED: u64 = 100;

pub(super) fn name_at(unix_seconds: u64) -> String {
    let time = Time(unix_seconds * 1_000).to_string().replace([':', '-'], "");
    format!("leasehold-{time:.15}Z.backup")
}

/// Whether [`name_at`] could have made this name.
pub(super) fn is_ours(name: &str) -> bool {
    let shape = |name: &str| name.replace(|it: char| it.is_ascii_digit(), "0");
    shape(name) == shape(&name_at(0))
}

/// Names a backup by the first second that no other has taken.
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

/// Leaves `keep` backups of `cluster`, of which `new` is one.
pub(super) fn prune(new: &Path, cluster: Option<&str>, keep: usize) -> io::Result<()> {
    older_of_cluster(new, cluster)?.iter().skip(keep - 1).try_for_each(|path| remove(path))
}

/// Prunes before `new` exists. It may never, so the newest backup that passes its check stays too.
pub(super) fn make_room(new: &Path, cluster: Option<&str>, keep: usize) -> io::Result<()> {
    let mut has_good = false;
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

/// After any other error, the backup may be good for another user or a newer release.
fn is_damage(error: &BackupError) -> bool {
    matches!(
        error,
        BackupError::NoBackup | BackupError::CutOff { .. } | BackupError::Damaged { .. }
    )
}

/// The backups of `cluster` before `new`, the newest first. Warns of the others, which stay.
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

/// The newest comes first.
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
        // Another run was faster.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
