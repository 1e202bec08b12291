//! Who owns new files, and who may read them. Both are settings of the whole process.
//!
//! Under root, a restore opens the backup as root. It notes the token floor as the owner of the backup's
//! directory, if that user can reach it, and writes the data as the owner of the data directory.

use crate::platform;
use nix::unistd::{Gid, Uid, User, getegid, geteuid, setegid, seteuid};
use rustix::fs::{Mode, OFlags};
use rustix::process::umask;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Setgid and writable by the group: how Kubernetes marks a volume with an `fsGroup`.
const SHARED_WITH_GROUP: u32 = 0o2020;
/// Linux follows no more in one path.
const LINKS_MAX: usize = 40;

/// Makes new files private to their owner, for a process that writes to `dir`.
///
/// A directory that is shared with its group stays so, because the next pod may have another user
/// id. An inherited umask that shuts the group out still counts.
pub fn keep_new_files_private(dir: &Path) {
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    let mode = nearest_existing(dir).map_or(0, |found| found.mode());
    if mode & SHARED_WITH_GROUP == SHARED_WITH_GROUP && !inherited.contains(Mode::RGRP) {
        umask(Mode::RWXO);
    }
}

/// Runs `work` with [private files](keep_new_files_private). Root runs it as the owner of `dir`, or
/// of its parent if it does not exist yet.
///
/// A `chown` afterwards would not do: root would have followed the links that this user left there.
pub fn act_in<T>(dir: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    refuse_foreign_links(dir)?;
    let found = nearest_existing(dir)?;
    // The only way to read the umask is to set it.
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    umask(inherited);
    keep_new_files_private(dir);
    let is_foreign = geteuid().is_root() && found.uid() != 0;
    let done = if is_foreign { as_owner(dir, &found, work) } else { Ok(work()) };
    umask(inherited);
    done
}

fn as_owner<T>(dir: &Path, found: &Metadata, work: impl FnOnce() -> T) -> io::Result<T> {
    let user = Uid::from_raw(found.uid());
    let account = User::from_uid(user).ok().flatten();
    let group = account.map_or(Gid::from_raw(found.gid()), |account| account.gid);
    let group_before = getegid();
    let failed = |cause: nix::Error| {
        io::Error::other(format!(
            "could not switch to the data directory's owner: {cause}. Run this command as user \
             {user}"
        ))
    };
    platform::leave_supplementary_groups().map_err(failed)?;
    setegid(group).map_err(failed)?;
    seteuid(user).map_err(failed)?;
    let done = match fs::metadata(dir) {
        // `work` would take a directory that it cannot reach for one without data.
        Err(cause) if cause.kind() == io::ErrorKind::PermissionDenied => {
            Err(io::Error::other(format!(
                "the data directory's owner, user {user}, lacks permission to enter a parent \
                 directory: run the command in the data directory, with --data-dir ."
            )))
        }
        _ => Ok(work()),
    };
    seteuid(Uid::from_raw(0))?;
    setegid(group_before)?;
    done
}

/// Opens a file for reading, after [`refuse_foreign_links`].
pub fn open(path: &Path) -> io::Result<File> {
    let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
    // The file must not turn into a link after the check.
    if fs::symlink_metadata(path)?.uid() != 0 && geteuid().is_root() {
        flags |= OFlags::NOFOLLOW;
    }
    refuse_foreign_links(path)?;
    Ok(File::from(rustix::fs::open(path, flags, Mode::empty())?))
}

/// Fails for root if the path leads through a symbolic link of another user.
pub fn refuse_foreign_links(path: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let mut unchecked = vec![path.to_owned()];
    for _ in 0..=LINKS_MAX {
        let Some(path) = unchecked.pop() else { return Ok(()) };
        // This drops a trailing slash, which would hide a link.
        let mut steps = path.components().as_path().ancestors();
        let Some(link) = steps.find(|step| step.is_symlink()) else { continue };
        let user = fs::symlink_metadata(link)?.uid();
        if user != 0 {
            return Err(io::Error::other(format!(
                "{} is a symbolic link owned by user {user}, and a command run as root does not \
                 follow other users' links: give the path of the link's target",
                link.display()
            )));
        }
        let parent = link.parent().unwrap_or(link);
        let target = fs::read_link(link)?;
        if target.is_absolute() {
            unchecked.push(parent.to_owned());
        }
        unchecked.push(parent.join(target));
    }
    Err(rustix::io::Errno::LOOP.into())
}

fn nearest_existing(path: &Path) -> io::Result<Metadata> {
    match path.ancestors().find_map(|step| fs::metadata(step).ok()) {
        Some(found) => Ok(found),
        None => fs::metadata("."),
    }
}
