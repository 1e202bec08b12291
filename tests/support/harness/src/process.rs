//! Starts, inspects and signals processes.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Output};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::{Server, eventually, within};

/// The only variables that a program under test inherits. The last one switches on a fault of the
/// suite `bite`.
const INHERITED: [&str; 7] =
    ["PATH", "LD_LIBRARY_PATH", "HOME", "TMPDIR", "USER", "LOGNAME", "DELIBERATE_FAULT"];
/// Set in the process that [`alone`] starts.
const IS_ALONE: &str = "TEST_IS_ALONE";

/// A command whose environment is the same for every contributor.
///
/// The programs read many variables that people have set for other purposes, such as `HTTPS_PROXY`,
/// `LEASEHOLD_SERVER`, `PGHOST`, `COLUMNS` and `RUST_BACKTRACE`. So we list those that may pass.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear();
    command.envs(std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|it| name == it)));
    // Without it, the zone would be that of the machine.
    command.env("TZ", "UTC");
    command
}

/// Runs the body of the calling test in a process in which no other test runs.
///
/// A test needs this if it measures something of its whole process, such as the memory, because
/// `cargo test` runs many tests in one process. The new process runs the calling test from its start,
/// with the environment of [`clean_command`].
#[track_caller]
pub fn alone(body: impl FnOnce()) {
    if is_alone() {
        return body();
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test has its name");
    let mut command = clean_command(std::env::current_exe().expect("this program has a path"));
    command.args(["--exact", test, "--include-ignored"]).env(IS_ALONE, "1");
    for name in ["LEASEHOLD_FULL", "LEASEHOLD_SEED"] {
        command.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    let output = command.output().expect("this program can be started");
    let said = text(&output.stdout) + &text(&output.stderr);
    // The exit code is also 0 if no test has that name.
    let has_passed = output.status.success() && said.contains("test result: ok. 1 passed;");
    assert!(has_passed, "{test} has ended with {} in its own process:\n{said}", output.status);
}

/// Whether this process was started by [`alone`].
pub fn is_alone() -> bool {
    std::env::var_os(IS_ALONE).is_some()
}

/// A command of `binary` as a client of `server`.
pub fn client_of(binary: &str, server: &Server) -> Command {
    let mut command = clean_command(binary);
    command.env("LEASEHOLD_SERVER", server.url());
    command
}

/// Waits for a child to exit and collects its output.
pub fn finish(mut child: Child) -> Output {
    within(Duration::from_secs(30), "the command ends", || child.try_wait().expect("it is ours"));
    child.wait_with_output().expect("it is ours")
}

/// Reads the first line of a child's standard error and leaves the rest unread.
pub fn first_line(child: &mut Child) -> String {
    let mut line = String::new();
    let mut stderr = BufReader::with_capacity(1, child.stderr.as_mut().expect("a pipe"));
    stderr.read_line(&mut line).expect("it is text");
    line
}

/// Decodes output as UTF-8, lossily.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The state letter: R running, S sleeping, T stopped, Z zombie. `None` if the process is gone.
pub fn state(pid: u32) -> Option<char> {
    stat(pid)?.0
}

/// Whether the process has not exited. A stopped process lives.
pub fn lives(pid: u32) -> bool {
    !matches!(state(pid), None | Some('Z' | 'X'))
}

/// Its children that have not been reaped.
pub fn children(pid: u32) -> Vec<u32> {
    let all = fs::read_dir("/proc").expect("there is a process table");
    let all = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    all.filter(|&one| stat(one).is_some_and(|(_, parent)| parent == Some(pid))).collect()
}

/// State and parent.
fn stat(pid: u32) -> Option<(Option<char>, Option<u32>)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may hold anything.
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    Some((fields.next()?.chars().next(), fields.next()?.parse().ok()))
}

/// Signals a process that the test has started, directly or not.
pub fn signal(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(pid as i32).expect("a process id is not 0");
    // The process may have exited already.
    let _ = kill_process(pid, signal);
}

/// Sends SIGSTOP and waits until every thread has stopped. Until then a thread may still work.
#[track_caller]
pub fn freeze(pid: u32) {
    signal(pid, Signal::STOP);
    eventually("every thread is stopped", || {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the process is there");
        threads.flatten().all(|thread| {
            let id = thread.file_name().to_str().and_then(|name| name.parse().ok());
            id.and_then(state).is_none_or(|state| matches!(state, 'T' | 't' | 'Z' | 'X'))
        })
    });
}

/// Signals the process group that this process leads.
pub fn signal_group(leader: u32, signal: Signal) {
    let pid = Pid::from_raw(leader as i32).expect("a process id is not 0");
    let _ = kill_process_group(pid, signal);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_does_not_inherit_the_variables_of_the_test() {
        // With `alone`, the test is sure to have a variable that is not listed.
        alone(|| {
            let listed = text(&clean_command("env").output().expect("env is there").stdout);
            assert!(!listed.contains(IS_ALONE), "{listed}");
            assert!(listed.lines().any(|line| line == "TZ=UTC"), "{listed}");
        });
    }

    #[test]
    fn a_test_fails_if_its_own_process_does() {
        let failure = std::panic::catch_unwind(|| alone(|| std::process::exit(7)));
        let message = failure.expect_err("it fails").downcast::<String>().expect("a message");
        assert!(message.contains("exit status: 7"), "{message}");
    }
}
