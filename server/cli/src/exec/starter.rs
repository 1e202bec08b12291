//! The starter: the process that becomes the job of `exec` by executing the user's command.
//!
//! Its parent is the watchdog, the process that stops the job before the lock expires. The watchdog
//! creates the starter first, to learn the id of the job's process group, and then sends it the
//! order to start together with the job's standard streams. The starter waits for that order, so
//! the job never runs without a watchdog that can stop it.

use super::link::Link;
use super::message::{Order, Progress};
use super::terminal;
use crate::{exit, notice};
use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

/// Executes `command`; returns only on failure.
pub(crate) fn main(command: &[OsString]) -> ExitCode {
    let [program, arguments @ ..] = command else { return ExitCode::from(exit::USAGE) };
    match protect_and_ask() {
        Ok(Some((link, [input, output, error]))) => {
            let mut command = Command::new(program);
            command.args(arguments).stdin(input).stdout(output).stderr(error);
            let error = command.exec();
            // If this message is lost, the attempt counts as a failed run.
            let _ = link.send(&Progress::Refused, &[]);
            let why = match error.kind() {
                io::ErrorKind::NotFound => why_not_found(Path::new(program)),
                _ => None,
            };
            let why = why.unwrap_or_else(|| error.to_string());
            notice::plain("not_started", &format!("{}: {why}", program.display()));
            ExitCode::from(match error.kind() {
                io::ErrorKind::NotFound => exit::COMMAND_NOT_FOUND,
                _ => exit::COMMAND_NOT_EXECUTABLE,
            })
        }
        Ok(None) => {
            notice::plain("not_started", "the lock was too close to expiry to start the job");
            ExitCode::from(exit::LOST)
        }
        Err(error) => {
            notice::plain("not_started", &format!("the job could not be started: {error}"));
            ExitCode::from(exit::LOST)
        }
    }
}

/// Explains a "No such file" error that would mislead: the program is a script whose interpreter is
/// missing, or its name is a whole command line in quotes.
fn why_not_found(program: &Path) -> Option<String> {
    /// The kernel reads no more of a script's first line.
    const FIRST_LINE_MAX: u64 = 256;
    let Some(file) = open_program(program) else {
        let advice =
            "no program has this name: give the command without quotes, or use sh -c '...'";
        return program.to_string_lossy().contains(' ').then(|| advice.to_owned());
    };
    let mut line = String::new();
    BufReader::new(file.take(FIRST_LINE_MAX)).read_line(&mut line).ok()?;
    let interpreter = line.strip_prefix("#!")?.split_whitespace().next()?;
    Some(if line.ends_with("\r\n") {
        "the script has Windows line ends (CRLF): convert them to LF".to_owned()
    } else {
        format!("the script's interpreter {interpreter} was not found")
    })
}

fn open_program(program: &Path) -> Option<File> {
    if program.components().count() > 1 {
        return File::open(program).ok();
    }
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find_map(|directory| File::open(directory.join(program)).ok())
}

/// Ties this process's life to the watchdog's, waits for [`permission`], and tells the watchdog
/// that the command is about to run.
fn protect_and_ask() -> io::Result<Option<(Link, [OwnedFd; 3])>> {
    // If both `exec` and the watchdog are killed, the kernel kills at least this process.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let link = Link::inherited()?;
    let Some(descriptors) = permission(&link)? else { return Ok(None) };
    link.send(&Progress::Executing, &[])?;
    Ok(Some((link, descriptors)))
}

/// Waits for the order to start, and prepares the terminal and the signal mask for the job. Returns
/// the job's standard streams, or `None` if the lock is too close to its expiry.
fn permission(link: &Link) -> io::Result<Option<[OwnedFd; 3]>> {
    let watchdog_died = || io::Error::other("the job's watchdog process died");
    let (order, descriptors) = link.receive()?.ok_or_else(watchdog_died)?;
    let (Order::Start { schedule, terminal, watchdog }, Ok(descriptors)) =
        (order, <[OwnedFd; 3]>::try_from(descriptors))
    else {
        return Err(io::Error::other("the job's watchdog process did not send a start request"));
    };
    // The watchdog may have sent its order and died before the death signal was set.
    if getppid().map(Pid::as_raw_pid) != Some(watchdog) {
        return Err(watchdog_died());
    }
    if terminal {
        // Do this before the signals are unblocked. This group is still in the background, so the
        // call would otherwise suspend it with SIGTTOU.
        terminal::give_to_own_group(&descriptors[0]);
    }
    // The watchdog blocks all signals, and the job must not inherit that.
    SigSet::empty().thread_set_mask()?;
    Ok((!schedule.term().has_passed()).then_some(descriptors))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::message::Schedule;
    use leasehold_client::BootInstant;
    use std::os::fd::AsFd as _;
    use std::time::Duration;

    fn permission_from(watchdog: i32) -> io::Result<Option<[OwnedFd; 3]>> {
        let until = BootInstant::now().saturating_add(Duration::from_secs(60));
        let schedule = Schedule::new(until, Duration::from_secs(1));
        let (ours, theirs) = Link::pair()?;
        let input = io::stdin();
        let descriptors = [input.as_fd(); 3];
        ours.send(&Order::Start { schedule, terminal: false, watchdog }, &descriptors)?;
        // Simulates a watchdog that died after sending.
        drop(ours);
        permission(&Link(theirs))
    }

    #[test]
    fn an_order_that_outlived_its_watchdog_starts_nothing() {
        let parent = getppid().expect("a test has a parent").as_raw_pid();
        assert!(permission_from(parent).expect("the watchdog lives").is_some());
        let refused = permission_from(parent + 1).expect_err("somebody else is the parent");
        assert_eq!(refused.to_string(), "the job's watchdog process died");
    }
}
