//! Decides whether the path given to `leasehold backup` is a directory, a file or a stream, and
//! refuses a path that a backup must not overwrite.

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
    /// Classifies `path`. `force` and `has_keep` say whether `--force` and `--keep` were given.
    pub(super) fn of(path: &Path, force: bool, has_keep: bool) -> Result<Self, Failure> {
        let refuse = |why: &str| Failure::Usage(format!("{}: {why}", path.display()));
        if path.as_os_str() == "-" {
            return if has_keep {
                Err(refuse("--keep needs a directory"))
            } else {
                Ok(Self::Stdout)
            };
        }
        // Under root, refuse a path through a symbolic link that another user owns.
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

    /// The kind of stream at `path`, after following symbolic links such as `/dev/stdout`. Returns
    /// `None` if it is no stream.
    fn stream_at(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        if is_stdout(&found) {
            return Some(Self::Stdout);
        }
        let kind = found.file_type();
        (kind.is_fifo() || kind.is_char_device()).then_some(Self::Pipe)
    }
}

/// Standard output as a file, without Rust's line buffer. It duplicates the descriptor, because
/// opening `/dev/stdout` fails if that is a socket.
pub(super) fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn is_stdout(found: &Metadata) -> bool {
    let ours = stdout().and_then(|file| file.metadata());
    ours.is_ok_and(|ours| ours.dev() == found.dev() && ours.ino() == found.ino())
}
