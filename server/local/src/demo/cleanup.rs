//! Makes sure that the demo's nodes and its temporary directory end with the demo, even if it gets
//! SIGKILL and runs no destructors.
//!
//! Two helper processes each block on reading a pipe. The read ends when the last process that has
//! the pipe open for writing exits, however it exits.
//!
//! - Only the demo has the pipe of the *watchdog*. The nodes run in the watchdog's process group,
//!   and the watchdog kills that group when the demo is gone.
//! - The demo and all nodes have the pipe of the *janitor*. So the janitor removes the directory
//!   only when nobody can write there any more.

use super::Failure;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};
use leasehold_process::{exit, log};
use rustix::process::{Signal, getpid, kill_process_group};
use std::fs::{self, File, Permissions};
use std::io::{self, PipeWriter};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use tempfile::TempDir;

/// The internal command that runs [`watchdog`].
pub const WATCHDOG: &str = "demo-watchdog";
/// The internal command that runs [`janitor`].
pub const JANITOR: &str = "demo-janitor";

const DIRECTORY_PREFIX: &str = "leasehold-demo-";
/// The only variable that the children inherit, since the program may not start without it.
const LIBRARIES: &str = "LD_LIBRARY_PATH";

/// The demo's temporary directory with its two helper processes. Nodes are started through it, so
/// that the helpers cover them.
pub(super) struct Workspace {
    program: PathBuf,
    // Fields are dropped in order. The directory is removed before the janitor is killed, so the
    // janitor can finish the work if the demo is killed in between.
    directory: TempDir,
    watchdog: Helper,
    janitor: Helper,
}

/// A child that is killed and reaped when it is dropped.
pub(super) struct Process(Child);

/// The watchdog or the janitor, with the writing end of the pipe that is its standard input.
struct Helper {
    process: Process,
    pipe: PipeWriter,
}

impl Workspace {
    pub(super) fn create() -> Result<Self, Failure> {
        let program = std::env::current_exe()?;
        let directory = tempfile::Builder::new()
            .prefix(DIRECTORY_PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| format!("cannot create a temporary directory: {error}; set TMPDIR"))?;
        let janitor = Helper::start(clean_command(&program).arg(JANITOR).arg(directory.path()))?;
        let watchdog = Helper::start(clean_command(&program).arg(WATCHDOG))?;
        Ok(Self { program, directory, watchdog, janitor })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Starts `leasehold serve` in the watchdog's process group, with the janitor's pipe as its
    /// standard output.
    pub(super) fn serve(
        &self,
        data_dir: &Path,
        flags: &[String],
        log: File,
    ) -> Result<Process, Failure> {
        let mut command = clean_command(&self.program);
        command.arg("serve").arg("--data-dir").arg(data_dir).args(flags);
        command.stdin(Stdio::null()).stdout(self.janitor.pipe.try_clone()?).stderr(log);
        command.process_group(i32::try_from(self.watchdog.process.id())?);
        Process::start(&mut command)
    }
}

impl Helper {
    fn start(command: &mut Command) -> Result<Self, Failure> {
        let (reader, pipe) = io::pipe()?;
        command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
        // In a process group of its own, the helper survives a signal to the demo's whole group.
        command.process_group(0);
        Ok(Self { process: Process::start(command)?, pipe })
    }
}

impl Process {
    fn start(command: &mut Command) -> Result<Self, Failure> {
        match command.spawn() {
            Ok(child) => Ok(Self(child)),
            Err(error) => {
                Err(format!("cannot start {}: {error}", command.get_program().display()).into())
            }
        }
    }

    pub(super) fn id(&self) -> u32 {
        self.0.id()
    }

    pub(super) fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.0.try_wait()
    }

    pub(super) fn kill(&mut self) -> io::Result<ExitStatus> {
        self.0.kill()?;
        self.0.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

#[derive(Debug, Parser)]
#[command(name = JANITOR, hide = true)]
struct JanitorArgs {
    directory: PathBuf,
}

/// The hidden commands with which the demo cleans up after itself.
pub fn commands() -> [clap::Command; 2] {
    [clap::Command::new(WATCHDOG).hide(true), JanitorArgs::command()]
}

/// Kills the process group that this process leads, once standard input ends.
pub fn watchdog() -> ExitCode {
    wait_for_end_of_input();
    // The call returns only if this process leads no group.
    let _ = kill_process_group(getpid(), Signal::KILL);
    ExitCode::from(exit::FAILED)
}

/// Removes the directory of a demo, once standard input ends.
pub fn janitor(given: &ArgMatches) -> ExitCode {
    let JanitorArgs { directory } =
        JanitorArgs::from_arg_matches(given).expect("the directory is required");
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    if !name.starts_with(DIRECTORY_PREFIX) {
        log::STDERR
            .line(format_args!("leasehold: {} is not a demo directory", directory.display()));
        return ExitCode::from(exit::USAGE);
    }
    wait_for_end_of_input();
    match fs::remove_dir_all(&directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::from(exit::FAILED),
    }
}

fn wait_for_end_of_input() {
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
}

/// A command that does not inherit the user's environment variables, which could point a node at
/// real data or a real cluster.
fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(leasehold_util::loader::words());
    command.env_clear().envs(std::env::var_os(LIBRARIES).map(|path| (LIBRARIES, path)));
    command
}
