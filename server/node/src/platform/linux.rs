//! The Linux versions of the system calls that differ between systems. `portable.rs` has the same
//! functions for other systems.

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

/// An id that changes whenever the machine boots. If it is unchanged after a crash, even unsynced
/// writes have survived in the page cache.
pub(crate) fn boot_id() -> Option<Vec<u8>> {
    std::fs::read("/proc/sys/kernel/random/boot_id").ok()
}

/// The device and the inode of a file.
///
/// This asks for no time stamps. Once a file's time stamp has been read, the kernel stores a fresh
/// one with the next write, which makes that write's sync take half as long again.
pub(crate) fn inode(path: &Path) -> io::Result<(u64, u64)> {
    match statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
        Ok(file) => Ok((makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino)),
        // Also where the kernel or a sandbox has no `statx`.
        Err(_) => path.metadata().map(|file| (file.dev(), file.ino())),
    }
}

/// Allocates disk blocks for the byte range `part`, without writing to it. Fails with `OPNOTSUPP`
/// if the file system cannot do that.
pub(crate) fn preallocate(file: &File, part: &Range<u64>) -> Result<(), Errno> {
    let len = part.end - part.start;
    retry_on_intr(|| fallocate(file, FallocateFlags::empty(), part.start, len))
}

/// The first byte range at or after `from` that is not a hole of a sparse file; `None` if there is
/// no more data.
pub(crate) fn next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let start = match seek(file, SeekFrom::Data(from)) {
        Err(Errno::NXIO) => return Ok(None),
        start => start?,
    };
    let end = seek(file, SeekFrom::Hole(start))?;
    Ok(Some(start..end))
}

/// Whether copy-on-write can and should still be turned off: `dir` is on Btrfs, and `file` is
/// missing or lacks the flag `NOCOW`.
pub(crate) fn can_stop_copy_on_write(dir: &Path, file: Option<&File>) -> bool {
    let flags = file.and_then(|file| ioctl_getflags(file).ok());
    let is_stopped = flags.is_some_and(|flags| flags.contains(IFlags::NOCOW));
    let kind = File::open(dir).ok().and_then(|dir| fstatfs(dir).ok()).map(|fs| fs.f_type as u32);
    kind == Some(BTRFS) && !is_stopped
}

/// Makes Btrfs overwrite this file in place. The flag takes effect only on an empty file.
pub(crate) fn stop_copy_on_write(empty: &File) -> io::Result<()> {
    Ok(ioctl_setflags(empty, IFlags::NOCOW)?)
}

/// Makes the kernel close a connection whose data or probes stay unacknowledged for this long.
pub(crate) fn set_user_timeout(socket: impl AsFd, timeout_ms: u32) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, timeout_ms)?)
}
