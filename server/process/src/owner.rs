//! Controls who owns new files and who may read them, and makes it safe for root to work in another
//! user's directory.
//!
//! An operator often runs a command such as `restore` with sudo. Its files must belong to the
//! service's user, or the node could not open them. And root must not follow a symbolic link that
//! this user has planted, which could point to any file on the machine. So root temporarily becomes
//! the directory's owner ([`act_in`]), and refuses paths through other users' links.
//!
//! The umask and the effective user belong to the whole process, so these functions affect all its
//! threads.

use crate::platform;
use nix::unistd::{Gid, Uid, User, getegid, geteuid, setegid, seteuid};
use rustix::fs::{Mode, OFlags};
use rustix::process::umask;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The mode bits setgid and group-writable, with which Kubernetes marks a volume that has an
/// `fsGroup`.
const SHARED_WITH_GROUP: u32 = 0o2020;
/// The number of symbolic links that Linux follows at most in one path.
const LINKS_MAX: usize = 40;

/// Sets the umask so that only their owner can access new files. `dir` is the directory in which
/// the process will write.
///
/// If that directory is shared with its group, as a Kubernetes volume with an `fsGroup` is, the
/// group gets access too, because the next pod may run with another user id. That exception does
/// not apply if the inherited umask denies the group read access.
pub fn keep_new_files_private(dir: &Path) {
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    let mode = nearest_existing(dir).map_or(0, |found| found.mode());
    if mode & SHARED_WITH_GROUP == SHARED_WITH_GROUP && !inherited.contains(Mode::RGRP) {
        umask(Mode::RWXO);
    }
}

/// Runs `work` with a umask that [keeps new files private](keep_new_files_private). If the caller
/// is root, `work` runs as the owner of `dir`, or of its nearest existing ancestor.
///
/// Writing as root and calling `chown` afterwards would be unsafe, because root would have followed
/// any symbolic links that the owner has left in the directory.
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
        // The owner cannot reach the directory. Fail now, because `work` would mistake it for a
        // directory without data.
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

/// Opens a file for reading. Under root it applies [`refuse_foreign_links`] first.
pub fn open(path: &Path) -> io::Result<File> {
    let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
    // The file's owner could replace it with a symbolic link between the check below and the open.
    if fs::symlink_metadata(path)?.uid() != 0 && geteuid().is_root() {
        flags |= OFlags::NOFOLLOW;
    }
    refuse_foreign_links(path)?;
    Ok(File::from(rustix::fs::open(path, flags, Mode::empty())?))
}

/// If the caller is root, fails if the path leads through a symbolic link that another user owns.
/// The targets of root's own links are checked in the same way.
pub fn refuse_foreign_links(path: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let mut unchecked = vec![path.to_owned()];
    for _ in 0..=LINKS_MAX {
        let Some(path) = unchecked.pop() else { return Ok(()) };
        // `components` drops a trailing slash, with which `is_symlink` would follow the link
        // instead of detecting it.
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
