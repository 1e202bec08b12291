//! Handles the signals that stop or reload a process, and does the duties of process 1.
//!
//! In a container without an init program, `leasehold` is process 1. It then inherits all orphaned
//! processes and must reap them, and the kernel drops any signal for which it has no handler.

use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;
use rustix::process::{WaitOptions, getpgrp, getpid, kill_process, wait};
use rustix::termios::tcgetpgrp;
use std::fs::File;
use std::future::pending;
use std::thread;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// If this is process 1, starts a thread that reaps the orphans that health checks and shells leave
/// in the container.
///
/// The thread reaps any child. So other code that waits for a child of its own may not get that
/// child's exit status.
pub fn reap_orphans() {
    if !getpid().is_init() {
        return;
    }
    // If the thread cannot start, zombies pile up, which is no reason to refuse to run.
    let _ = thread::Builder::new().name("reaper".to_owned()).spawn(|| {
        loop {
            // `wait` fails at once while there are no children, so sleep instead of spinning.
            if wait(WaitOptions::empty()).is_err() {
                thread::sleep(Duration::from_secs(1));
            }
        }
    });
}

/// If this is process 1, exits at SIGTERM or SIGINT, which the kernel would otherwise drop. In any
/// other process it waits for ever, and leaves those signals their default effect.
pub async fn exit_on_signal<T>() -> T {
    if getpid().is_init() {
        std::process::exit(128 + stop_signal().await.as_raw_value());
    }
    pending().await
}

/// Returns a future that completes at SIGTERM or SIGINT. This call installs the handlers, without
/// waiting for the first poll, so that a server can have them before it announces that it listens.
pub fn stop_signal() -> impl Future<Output = SignalKind> {
    let term = signal(SignalKind::terminate());
    let int = signal(SignalKind::interrupt());
    async move {
        let (Ok(mut term), Ok(mut int)) = (term, int) else {
            // Without handlers the signals end the process by themselves.
            return pending().await;
        };
        tokio::select! {
            _ = term.recv() => SignalKind::terminate(),
            _ = int.recv() => SignalKind::interrupt(),
        }
    }
}

/// Calls `reload` at each SIGHUP. Call this before the process has a second thread, so that all
/// threads inherit the signal mask.
///
/// The signal is blocked and read by a dedicated thread, instead of being caught by a handler,
/// because child processes inherit a blocked signal. `systemctl kill` signals every process of the
/// unit, and a SIGHUP would otherwise kill a child that is compiling a policy.
pub fn reload_on_hangup(reload: fn()) {
    let mut hangup = SigSet::empty();
    hangup.add(Signal::SIGHUP);
    if hangup.thread_block().is_err() {
        return;
    }
    // If the thread cannot start, SIGHUP is ignored. Changed files are still reloaded, because they
    // are also polled.
    let _ = thread::Builder::new().name("hangup".to_owned()).spawn(move || {
        while hangup.wait().is_ok() {
            tracing::info!("SIGHUP: reloading certificates and keys; settings need a restart");
            reload();
        }
    });
}

/// Sends this process SIGTERM when its terminal closes while it runs in the foreground. Normally
/// SIGHUP would end it then, but here SIGHUP means a reload, so the terminal is polled instead.
///
/// Call this before any signal handler is installed, because it checks which signals the process
/// was started to ignore.
pub fn stop_with_terminal() {
    /// The terminal is polled, because no event tells a process that it has left the foreground.
    const LOOK_EVERY: Duration = Duration::from_millis(250);
    let Ok(terminal) = File::open("/dev/tty") else { return };
    if may_be_detached() {
        return;
    }
    // If the thread cannot start, the process merely outlives its terminal.
    let _ = thread::Builder::new().name("terminal".to_owned()).spawn(move || {
        let mut is_in_foreground = false;
        loop {
            match tcgetpgrp(&terminal) {
                Err(Errno::IO | Errno::NOTTY) => break,
                foreground => is_in_foreground = foreground == Ok(getpgrp()),
            }
            thread::sleep(LOOK_EVERY);
        }
        if is_in_foreground {
            tracing::info!("the terminal has closed");
            let _ = kill_process(getpid(), rustix::process::Signal::TERM);
        }
    });
}

/// Whether the process may have been started to outlive its terminal. That shows in the signals
/// that it ignores: `nohup` makes it ignore SIGHUP, and a script's `&` makes it ignore SIGINT while
/// leaving it in the foreground process group. If the system does not report ignored signals, the
/// result is true.
fn may_be_detached() -> bool {
    const HANGUP_AND_INTERRUPT: u64 = 0b11;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & HANGUP_AND_INTERRUPT != 0)
}
