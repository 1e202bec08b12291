//! Starts and limits the *compile child* on Linux: the process that compiles one untrusted policy.
//!
//! The child must be the very same build as its parent, because the parent runs the native code
//! that the child produces. An upgrade may replace the executable's file meanwhile, so the child is
//! started through `/proc/self/exe`, which still leads to the running build. If the program was
//! started as `ld.so OPTIONS PROGRAM`, that link leads to the dynamic loader instead. The program's
//! file is then kept open, and passed to the loader as a file descriptor.

use super::set_limit;
use rustix::process::{self, DumpableBehavior, Resource, Signal};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// If this process was started through `ld.so`, the loader's options and the open file of the
/// program.
static LOADED: LazyLock<Option<(Vec<OsString>, File)>> = LazyLock::new(|| {
    let mut words = leasehold_util::loader::words();
    let program = File::open(words.pop()?).ok()?;
    Some((words, program))
});

/// Opens the program's file if that will be needed. Call it early, before an upgrade can replace
/// the file.
pub(crate) fn keep_program() {
    LazyLock::force(&LOADED);
}

/// A command that starts the running build again, even after an upgrade has replaced its file.
///
/// The new process must not use its standard output: after a start through `ld.so`, that descriptor
/// carries the program's file.
pub(crate) fn own_program() -> io::Result<Command> {
    let mut command = Command::new("/proc/self/exe");
    match &*LOADED {
        Some((options, file)) => {
            command.args(options).arg("/proc/self/fd/1").stdout(file.try_clone()?)
        }
        None => command.arg0("leasehold").stdout(Stdio::null()),
    };
    Ok(command)
}

/// The file of the running program, also after an upgrade has replaced it.
pub(crate) fn own_file() -> io::Result<File> {
    match &*LOADED {
        // Open the file anew, because a cloned descriptor would share its read position.
        Some((_, file)) => File::open(format!("/proc/self/fd/{}", file.as_raw_fd())),
        None => File::open("/proc/self/exe"),
    }
}

pub(crate) fn die_with_parent() -> io::Result<()> {
    Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Limits this process's address space to its present size plus `bytes`.
pub(crate) fn limit_memory(bytes: u64) -> io::Result<()> {
    // If the machine runs out of memory first, the kernel should pick this process, not the node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // The program's own mappings do not count against the upload.
    let status = std::fs::read_to_string("/proc/self/status")?;
    let field = status.split_whitespace().skip_while(|word| *word != "VmSize:").nth(1);
    let mapped_kib = field.unwrap_or("0").parse::<u64>().map_err(io::Error::other)?;
    let total = mapped_kib * 1024 + bytes;
    set_limit(Resource::As, total, total)
}

pub(crate) fn forbid_core_dumps() -> io::Result<()> {
    set_limit(Resource::Core, 0, 0)?;
    // The kernel ignores that limit if core dumps are piped to a program.
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}
