//! Signals, and the duties of process 1 in a container without an init.

use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;
use rustix::process::{WaitOptions, getpgrp, getpid, kill_process, wait};
use rustix::termios::tcgetpgrp;
use std::fs::File;
use std::future::pending;
use std::thread;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// As process 1, reaps the orphans that health checks and shells leave in the container. Only for
/// commands that start no children of their own.
pub fn reap_orphans() {
    if !getpid().is_init() {
        return;
    }
    // Zombies are no reason to refuse the start.
    let _ = thread::Builder::new().name("reaper".to_owned()).spawn(|| {
        loop {
            // Without children `wait` fails at once.
            if wait(WaitOptions::empty()).is_err() {
                thread::sleep(Duration::from_secs(1));
            }
        }
    });
}

/// As process 1, exits on SIGTERM and SIGINT: the kernel drops them if there is no handler.
pub async fn exit_on_signal<T>() -> T {
    if getpid().is_init() {
        std::process::exit(128 + stop_signal().await.as_raw_value());
    }
    pending().await
}

/// Returns a future that ends at SIGTERM or SIGINT. The handlers are installed by this call, and not
/// by the first poll, so a program can have them before it says that it listens.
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

/// Calls `reload` at each SIGHUP. Call this before the process has a second thread.
///
/// The signal is blocked instead of handled, because children inherit that: `systemctl kill` also
/// signals the compiler of a policy.
pub fn reload_on_hangup(reload: fn()) {
    let mut hangup = SigSet::empty();
    hangup.add(Signal::SIGHUP);
    if hangup.thread_block().is_err() {
        return;
    }
    // Without the thread the signal stays blocked, and changed files are still noticed.
    let _ = thread::Builder::new().name("hangup".to_owned()).spawn(move || {
        while hangup.wait().is_ok() {
            tracing::info!("SIGHUP: reloading certificates and keys; settings need a restart");
            reload();
        }
    });
}

/// Sends this process SIGTERM when the terminal closes in whose foreground it runs. SIGHUP cannot
/// tell that, because it also asks for a reload. Call this before any signal gets a handler.
pub fn stop_with_terminal() {
    /// No event says that a process has left the foreground.
    const LOOK_EVERY: Duration = Duration::from_millis(250);
    let Ok(terminal) = File::open("/dev/tty") else { return };
    if may_be_detached() {
        return;
    }
    // Without the thread, the process outlives its terminal.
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

/// Whether the process was started to outlive its terminal, or the system does not say. `nohup` ignores
/// SIGHUP. A script's `&` leaves the process in the foreground, but ignores SIGINT.
fn may_be_detached() -> bool {
    const HANGUP_AND_INTERRUPT: u64 = 0b11;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & HANGUP_AND_INTERRUPT != 0)
}
