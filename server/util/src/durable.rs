//! Writes files so that a crash leaves either the old content or the whole new content.
//!
//! The content goes to a temporary file, which is synced and then renamed. The directory is synced
//! too, because a power failure could otherwise undo the rename.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Replaces the file at `path` with `text` and a line end. `temporary` is a name in the same
/// directory that no other writer uses.
pub fn write_line(path: &Path, temporary: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(temporary)?;
    writeln!(file, "{text}")
        .and_then(|()| file.sync_all())
        .and_then(|()| rename(temporary, path))
        .inspect_err(|_| drop(fs::remove_file(temporary)))
}

/// Renames a file that has been synced, and makes the new name durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Makes the creation or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_temporary_file_stays_after_a_success_or_a_failure() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let [file, taken, temporary] = ["file", "taken", "new"].map(|name| dir.path().join(name));
        write_line(&file, &temporary, "a longer line")?;
        write_line(&file, &temporary, "short")?;
        assert_eq!(fs::read_to_string(&file)?, "short\n");
        fs::create_dir(&taken)?;
        assert!(write_line(&taken, &temporary, "text").is_err());
        assert!(!temporary.exists());
        Ok(())
    }
}
