//! Writes a file again with the same bytes, where the file system would not keep its promises.

use super::{OpenError, directory, io_error};
use crate::platform;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PIECE_BYTES: u64 = 1 << 20;

/// Makes durable what a read of the file returns.
///
/// After a `failed` sync, Linux keeps the pages in its cache and never writes them. redb would
/// verify a commit that is not on the disk, and build on it. Source: "Can Applications Recover from
/// fsync Failures?" (Rebello et al., ATC 2020).
pub(super) fn flush_cache(path: &Path, failed: bool) -> Result<(), OpenError> {
    let file = File::options().read(true).write(true).open(path);
    let file = file.map_err(|cause| io_error(path, "could not open the file", cause))?;
    // This also reports a failure that the last process did not live to see. Linux reports it once, so
    // this sync must come first: otherwise the old failure would pass for one of the rewrite.
    let is_synced = file.sync_data().is_ok();
    if is_synced && !failed {
        return Ok(());
    }
    rewrite(&file)
        .map_err(|cause| io_error(path, "could not rewrite the file after a disk error", cause))
}

/// Holes that the system reports stay, so that it takes no more space.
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

/// Makes a file that Btrfs overwrites in place, which needs no free space. Only an empty file takes
/// that flag, so the content is copied. Returns whether the path leads to a new file.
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
    // Also after a failure, which may have come after the rename.
    true
}
