//! The signals that `exec` passes on.
//!
//! They are blocked and read from a descriptor. They keep their default action that way, so `exec`
//! can stop or die by the same signal as its job, which is what a shell looks at.

use super::drain::asks_to_stop;
use super::register;
use nix::libc::SI_KERNEL;
use nix::sys::signal::{SigSet, Signal as Number};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::process::{Signal, getpid, kill_current_process_group, kill_process};
use std::fs;
use std::future::pending;
use std::io;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::signal::unix::{self, SignalKind, signal};

const PASSED_ON: &[Signal] = &[
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::TSTP,
    Signal::TTIN,
    Signal::TTOU,
    Signal::CONT,
];

/// The forwarded signals that were not ignored at start, and SIGCHLD.
#[derive(Debug)]
pub(crate) struct Signals {
    passed_on: AsyncFd<SignalFd>,
    /// A handler, because it also undoes an inherited "ignore", under which no child can be awaited.
    children: unix::Signal,
    /// One of them has asked this process to end.
    pub(crate) is_end: bool,
    hang_up: HangUp,
}

/// What SIGHUP means to `exec` itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HangUp {
    Ends,
    Reloads,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Caught {
    pub(crate) signal: Signal,
    /// The terminal sent it, and so to our whole process group.
    pub(crate) from_terminal: bool,
}

/// The receivers of a signal that `exec` raises.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    Exec,
    /// The process group of `exec`: its pipeline, and the script that runs it.
    Pipeline,
}

impl Signals {
    /// Call before any thread starts. Ignored signals stay ignored, also for the job: `nohup` and
    /// shells without job control rely on that.
    pub(crate) fn catch(hang_up: HangUp) -> io::Result<Self> {
        let ignored = own_mask("SigIgn:");
        let caught = set(PASSED_ON.iter().copied().filter(|one| !bit(ignored, one.as_raw())));
        caught.thread_block()?;
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let passed_on = register(SignalFd::with_flags(&caught, flags)?)?;
        Ok(Self { passed_on, children: signal(SignalKind::child())?, is_end: false, hang_up })
    }

    /// The next signal that `exec` did not send itself. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Caught {
        let caught = tokio::select! {
            caught = read(&self.passed_on) => caught,
            _ = self.children.recv() => Caught { signal: Signal::CHILD, from_terminal: false },
        };
        self.is_end |= match caught.signal {
            Signal::HUP => self.hang_up == HangUp::Ends,
            other => asks_to_stop(other),
        };
        caught
    }

    /// Returns once a signal has asked this process to end, also an earlier one.
    pub(crate) async fn end(&mut self) {
        while !self.is_end {
            self.next().await;
        }
    }
}

async fn read(signals: &AsyncFd<SignalFd>) -> Caught {
    let one =
        |from: &SignalFd| from.read_signal()?.ok_or(io::Error::from(io::ErrorKind::WouldBlock));
    while let Ok(info) = signals.async_io(Interest::READABLE, one).await {
        if info.ssi_pid != std::process::id()
            && let Some(signal) = Signal::from_named_raw(info.ssi_signo.cast_signed())
        {
            return Caught { signal, from_terminal: info.ssi_code == SI_KERNEL };
        }
    }
    pending().await
}

/// Sends a signal and takes its default action. After a stop signal this returns when `exec` is
/// continued, or at once where no shell could continue it: there the kernel drops the signal.
pub(crate) fn raise(signal: Signal, target: Target) {
    let _ = match target {
        Target::Exec => kill_process(getpid(), signal),
        Target::Pipeline => kill_current_process_group(signal),
    };
    let only = set([signal]);
    let _ = only.thread_unblock();
    let _ = only.thread_block();
}

/// Whether it has arrived and was not read yet.
pub(crate) fn is_pending(signal: Signal) -> bool {
    bit(own_mask("ShdPnd:"), signal.as_raw())
}

/// Whether `exec` ignores it. The job inherits that.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    bit(own_mask("SigIgn:"), signal.as_raw())
}

fn set(signals: impl IntoIterator<Item = Signal>) -> SigSet {
    signals.into_iter().filter_map(|one| Number::try_from(one.as_raw()).ok()).collect()
}

fn own_mask(name: &str) -> u64 {
    mask(&fs::read_to_string("/proc/self/status").unwrap_or_default(), name)
}

fn mask(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default()
}

pub(crate) fn bit(mask: u64, number: i32) -> bool {
    mask >> (number - 1) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mask_of_ignored_signals_is_read() {
        let mask =
            mask("Name:\tx\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n", "SigIgn:");
        assert!(bit(mask, Signal::HUP.as_raw()) && bit(mask, Signal::PIPE.as_raw()));
        assert!(!bit(mask, Signal::TERM.as_raw()));
        assert_eq!(super::mask("", "SigIgn:"), 0);
    }
}
