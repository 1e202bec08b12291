//! What the path on the command line stands for.

use leasehold_cli::Failure;
use leasehold_process::owner;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

/// Where a backup goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Directory,
    /// A regular file, or a name that is free.
    File,
    Stdout,
    /// A FIFO or a character device.
    Pipe,
}

impl Target {
    pub(super) fn of(path: &Path, force: bool, has_keep: bool) -> Result<Self, Failure> {
        let refuse = |why: &str| Failure::Usage(format!("{}: {why}", path.display()));
        if path.as_os_str() == "-" {
            return if has_keep {
                Err(refuse("--keep needs a directory"))
            } else {
                Ok(Self::Stdout)
            };
        }
        owner::refuse_foreign_links(path).map_err(|error| refuse(&error.to_string()))?;
        if path.is_dir() {
            return Ok(Self::Directory);
        }
        if has_keep || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(refuse("there is no such directory"));
        }
        match fs::symlink_metadata(path) {
            // If the name is unusable, the attempt to create the file says why.
            Err(_) => Ok(Self::File),
            Ok(entry) if entry.is_file() && force => Ok(Self::File),
            Ok(entry) if entry.is_file() => {
                Err(refuse("the file already exists; --force replaces it"))
            }
            Ok(_) => Self::stream_at(path).ok_or_else(|| {
                refuse(
                    "the path exists and is not a regular file, so a backup cannot replace it; if \
                     it is a symbolic link, name its target",
                )
            }),
        }
    }

    fn stream_at(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        if is_stdout(&found) {
            return Some(Self::Stdout);
        }
        let kind = found.file_type();
        (kind.is_fifo() || kind.is_char_device()).then_some(Self::Pipe)
    }
}

/// Standard output without its line buffer. Opening `/dev/stdout` would fail for a socket.
pub(super) fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn is_stdout(found: &Metadata) -> bool {
    let ours = stdout().and_then(|file| file.metadata());
    ours.is_ok_and(|ours| ours.dev() == found.dev() && ours.ino() == found.ino())
}
