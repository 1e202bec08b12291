//! Versions of the functions in `linux.rs` for other Unix systems, such as macOS. They use only
//! what every Unix offers, and are slower or more cautious where Linux has a special call.

use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// There is no portable id of the machine's current boot. So a node cannot tell a crash of its
/// process from a power cut, and assumes that unsynced writes are lost.
pub(crate) fn boot_id() -> Option<Vec<u8>> {
    None
}

/// The device and the inode of a file.
pub(crate) fn inode(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|file| (file.dev(), file.ino()))
}

/// Always fails, so that the caller allocates the range by writing zeros. On macOS, rustix's
/// `fallocate` would cut off whatever follows the range.
pub(crate) fn preallocate(_file: &File, _part: &Range<u64>) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

/// Reports everything from `from` on as data, because not every file system can tell where the
/// holes of a sparse file are.
pub(crate) fn next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let end = file.metadata()?.len();
    Ok((from < end).then_some(from..end))
}

/// Always false. Copy-on-write is turned off only on Linux's Btrfs, and APFS has no such switch.
pub(crate) fn can_stop_copy_on_write(_dir: &Path, _file: Option<&File>) -> bool {
    false
}

pub(crate) fn stop_copy_on_write(_empty: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing, because only Linux has `TCP_USER_TIMEOUT`. Elsewhere a dead connection is closed
/// only at the kernel's own limit on retransmissions.
pub(crate) fn set_user_timeout(_socket: impl AsFd, _timeout_ms: u32) -> io::Result<()> {
    Ok(())
}
