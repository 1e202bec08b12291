//! Stop signals, messages to systemd, and the duties of process 1 in a container without an init.

use crate::platform;
use rustix::process::{WaitOptions, getpid, wait};
use std::future::pending;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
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

/// Returns at SIGTERM or SIGINT.
pub async fn stop_signal() -> SignalKind {
    let (term, int) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
    let (Ok(mut term), Ok(mut int)) = (term, int) else {
        // Without handlers the signals end the process by themselves.
        return pending().await;
    };
    tokio::select! {
        _ = term.recv() => SignalKind::terminate(),
        _ = int.recv() => SignalKind::interrupt(),
    }
}

/// Sends lines of `sd_notify(3)` to the service manager, if there is one. Never waits for it.
pub fn notify(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let send = || {
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => platform::abstract_address(name)?,
            None => SocketAddr::from_pathname(&name)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(state.as_bytes(), &address)
    };
    // The next status follows soon.
    if let (Err(error), false) = (send(), state.starts_with("STATUS=")) {
        tracing::warn!(%error, socket = ?name, state, "the service manager was not told");
    }
}
