//! Starts the running program once more, also after an upgrade has replaced its file.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// After a start through `ld.so`: its options, and the program.
static LOADED: LazyLock<Option<(Vec<OsString>, File)>> = LazyLock::new(|| {
    let mut words = leasehold_util::loader::words();
    let program = File::open(words.pop()?).ok()?;
    Some((words, program))
});

/// Call it early, while the program's path still leads to the program.
pub(super) fn keep() {
    LazyLock::force(&LOADED);
}

/// The command has no standard output that it could write to.
pub(super) fn again() -> io::Result<Command> {
    let mut command = Command::new("/proc/self/exe");
    match &*LOADED {
        Some((options, file)) => {
            command.args(options).arg("/proc/self/fd/1").stdout(file.try_clone()?)
        }
        None => command.arg0("leasehold").stdout(Stdio::null()),
    };
    Ok(command)
}
