//! Starts the running program once more, also after an upgrade has replaced its file.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::{ffi::OsStrExt, process::CommandExt};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// After `ld.so OPTIONS PROGRAM`, `/proc/self/exe` is the loader. These are its options and the
/// program. The kernel still lists the words that the loader took from the arguments.
static LOADED: LazyLock<Option<(Vec<OsString>, File)>> = LazyLock::new(|| {
    let line = fs::read("/proc/self/cmdline").ok()?;
    let words: Vec<_> = line.strip_suffix(&[0])?.split(|byte| *byte == 0).collect();
    let taken = words.len().checked_sub(std::env::args_os().len())?;
    let mut words: Vec<_> =
        words.get(1..=taken)?.iter().map(|word| OsStr::from_bytes(word)).collect();
    let program = File::open(words.pop()?).ok()?;
    Some((words.into_iter().map(OsString::from).collect(), program))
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
