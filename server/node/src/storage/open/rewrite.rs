//! Rewrites a data file with the same content: after a failed sync, and to turn off copy-on-write.

use super::{OpenError, directory, io_error};
use crate::platform;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PIECE_BYTES: u64 = 1 << 20;

/// Makes sure that what a read of the file returns is also on the disk.
///
/// After a failed sync, Linux keeps the pages in its cache but never writes them. redb would read
/// and verify a commit that is not on the disk, and build on it. So the whole file is written again
/// if the previous process stopped on a fault (`failed`), or if a sync fails now.
///
/// Source: "Can Applications Recover from fsync Failures?" (Rebello et al., ATC 2020).
pub(super) fn flush_cache(path: &Path, failed: bool) -> Result<(), OpenError> {
    let file = File::options().read(true).write(true).open(path);
    let file = file.map_err(|cause| io_error(path, "could not open the file", cause))?;
    // This sync also reveals a write error that occurred after the previous process had died. Linux
    // reports such an error only once. So sync before the rewrite, or the old error would look like
    // a failure of the rewrite.
    let is_synced = file.sync_data().is_ok();
    if is_synced && !failed {
        return Ok(());
    }
    rewrite(&file)
        .map_err(|cause| io_error(path, "could not rewrite the file after a disk error", cause))
}

/// Reads the file's data, writes it back in place, and syncs. The holes of a sparse file are
/// skipped where the system reports them, so that the file takes no more space.
fn rewrite(file: &File) -> io::Result<()> {
    let mut at = 0;
    while let Some(data) = platform::next_data(file, at)? {
        at = data.start;
        while at < data.end {
            let mut piece = vec![0; (data.end - at).min(PIECE_BYTES) as usize];
            file.read_exact_at(&mut piece, at)?;
            file.write_all_at(&piece, at)?;
            at += piece.len() as u64;
        }
    }
    file.sync_data()
}

/// Turns off copy-on-write for the file `name` on Btrfs, so that overwriting it needs no free
/// space.
///
/// Only an empty file accepts that flag, so the content is copied into a new file that replaces the
/// old one. Returns whether the file may have been replaced, in which case the caller must open it
/// again.
pub(super) fn stop_copy_on_write(dir: &Path, name: &str) -> bool {
    let old = File::open(dir.join(name));
    if !platform::can_stop_copy_on_write(dir, old.as_ref().ok()) {
        return false;
    }
    let copied = directory::make(dir, name, |path| {
        let mut new = File::create(path)?;
        platform::stop_copy_on_write(&new)?;
        match old {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            old => drop(io::copy(&mut old?, &mut new)?),
        }
        new.sync_all()
    });
    if let Err(error) = copied {
        let error = leasehold_util::error_chain(&error);
        tracing::warn!(
            error,
            "could not copy a data file to turn off copy-on-write for it: the disk space reserve \
             will not work on a full disk until the copy succeeds at a restart"
        );
    }
    // Return `true` even after an error, because the file may have been replaced before the error
    // occurred.
    true
}
