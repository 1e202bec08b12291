//! Starts and limits the *compile child*, the process that compiles one untrusted policy, on
//! systems other than Linux.
//!
//! Without `/proc`, the child is started by the executable's path, after a check that an upgrade
//! has not replaced the file. The child's CPU time is limited, but its memory is not, and
//! `leasehold serve` warns of that.

use super::set_limit;
use rustix::process::Resource;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::SystemTime;

/// The executable's file as it was when [`keep_program`] was first called.
static RUNNING: LazyLock<io::Result<Program>> =
    LazyLock::new(|| Program::at(&std::env::current_exe()?));

/// The file of a program, with enough to tell it from a later build at the same path.
#[derive(PartialEq)]
struct Program {
    path: PathBuf,
    bytes: u64,
    modified: SystemTime,
}

impl Program {
    fn at(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let file = path.metadata()?;
        Ok(Self { path, bytes: file.len(), modified: file.modified()? })
    }

    /// A command that starts this program. Fails if the file has been replaced, because the parent
    /// runs the native code that the child produces, so both must be the same build.
    fn command(&self) -> io::Result<Command> {
        if Self::at(&self.path)? != *self {
            let path = self.path.display();
            return Err(io::Error::other(format!(
                "the executable {path} was replaced while running: restart the process"
            )));
        }
        let mut command = Command::new(&self.path);
        command.arg0("leasehold").stdout(Stdio::null());
        Ok(command)
    }
}

/// Remembers the executable's path, size and modification time. Call it early, before an upgrade
/// can replace the file.
pub(crate) fn keep_program() {
    LazyLock::force(&RUNNING);
}

/// A command that starts the running program again. Fails if its file has been replaced.
pub(crate) fn own_program() -> io::Result<Command> {
    match &*RUNNING {
        Ok(program) => program.command(),
        Err(cause) => {
            Err(io::Error::other(format!("cannot find the path of this executable: {cause}")))
        }
    }
}

/// The file of the running program, unless it has been replaced.
pub(crate) fn own_file() -> io::Result<std::fs::File> {
    std::fs::File::open(own_program()?.get_program())
}

/// Does nothing, because these systems have no signal for a parent's death. An orphaned child ends
/// at its CPU limit, or when it next uses its socket.
pub(crate) fn die_with_parent() -> io::Result<()> {
    Ok(())
}

/// Does nothing. The limit would have to be added to the memory that is already mapped, and finding
/// that out needs `/proc`.
pub(crate) fn limit_memory(_bytes: u64) -> io::Result<()> {
    Ok(())
}

pub(crate) fn forbid_core_dumps() -> io::Result<()> {
    set_limit(Resource::Core, 0, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_build_at_the_same_path_is_not_started() -> io::Result<()> {
        let running = Program::at(&std::env::current_exe()?)?;
        assert!(running.command().is_ok());
        let older = Program { modified: SystemTime::UNIX_EPOCH, ..running };
        let error = older.command().expect_err("the file is newer");
        assert!(error.to_string().contains("was replaced"), "{error}");
        Ok(())
    }
}
