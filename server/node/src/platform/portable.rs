//! What every Unix offers.

use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Without an id, a start after a crash is as cautious as one after a power cut.
pub(crate) fn boot_id() -> Option<Vec<u8>> {
    None
}

/// The device and the inode of a file.
pub(crate) fn inode(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|file| (file.dev(), file.ino()))
}

/// Leaves it to the caller to write zeros. On macOS, rustix's `fallocate` would cut off whatever
/// follows the part.
pub(crate) fn preallocate(_file: &File, _part: &Range<u64>) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

/// All the rest of the file, because not every file system can tell where its holes are.
pub(crate) fn next_data(file: &File, from: u64) -> io::Result<Option<Range<u64>>> {
    let end = file.metadata()?.len();
    Ok((from < end).then_some(from..end))
}

/// APFS has no such switch.
pub(crate) fn can_stop_copy_on_write(_dir: &Path, _file: Option<&File>) -> bool {
    false
}

pub(crate) fn stop_copy_on_write(_empty: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Only Linux has this option. Elsewhere the kernel's own limit on retransmissions applies.
pub(crate) fn set_user_timeout(_socket: impl AsFd, _timeout_ms: u32) -> io::Result<()> {
    Ok(())
}
