//! The calls of Linux.

use rustix::fs::{
    AtFlags, CWD, FallocateFlags, IFlags, SeekFrom, StatxFlags, fallocate, fstatfs, ioctl_getflags,
    ioctl_setflags, makedev, seek, statx,
};
use rustix::io::{Errno, retry_on_intr};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The kernel's `BTRFS_SUPER_MAGIC`.
const BTRFS: u32 = 0x9123_683e;

pub(crate) fn boot_id() -> Option<Vec<u8>> {
    std::fs::read("/proc/sys/kernel/random/boot_id").ok()
}

/// The device and the inode of a file.
///
/// Asks for no time stamp: the kernel would then store a fresh one with the next commit, which
/// makes its sync take half as long again.
pub(crate) fn inode(path: &Path) -> io::Result<(u64, u64)> {
    match statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
        Ok(file) => Ok((makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino)),
        // Also where the kernel or a sandbox has no `statx`.
        Err(_) => path.metadata().map(|file| (file.dev(), file.ino())),
    }
}

/// Backs `part` with blocks without writing it. Fails with `OPNOTSUPP` if the file system cannot.
pub(crate) fn preallocate(file: &File, part: &Range<u64>) -> Result<(), Errno> {
    let len = part.end - part.start;
    retry_on_intr(|| fallocate(file, FallocateFlags::empty(), part.start, len))
}

/// The first part at or after `from` that is not a hole.
pub(crate) fn next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let start = match seek(file, SeekFrom::Data(from)) {
        Err(Errno::NXIO) => return Ok(None),
        start => start?,
    };
    let end = seek(file, SeekFrom::Hole(start))?;
    Ok(Some(start..end))
}

/// Whether `dir` is on Btrfs, and `file` is missing or still copied on write.
pub(crate) fn can_stop_copy_on_write(dir: &Path, file: Option<&File>) -> bool {
    let flags = file.and_then(|file| ioctl_getflags(file).ok());
    let is_stopped = flags.is_some_and(|flags| flags.contains(IFlags::NOCOW));
    let kind = File::open(dir).ok().and_then(|dir| fstatfs(dir).ok()).map(|fs| fs.f_type as u32);
    kind == Some(BTRFS) && !is_stopped
}

pub(crate) fn stop_copy_on_write(empty: &File) -> io::Result<()> {
    Ok(ioctl_setflags(empty, IFlags::NOCOW)?)
}

/// Makes the kernel close a connection whose data or probes stay unacknowledged for this long.
pub(crate) fn set_user_timeout(socket: impl AsFd, timeout_ms: u32) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, timeout_ms)?)
}
