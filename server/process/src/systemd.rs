//! Implements a service's side of systemd's protocols: `sd_notify` messages, the watchdog, and the
//! priorities of log lines in systemd's journal. Outside systemd, these functions have no effect.

use crate::platform;
use std::borrow::Cow;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::LazyLock;
use std::time::Duration;
use tracing::Level;

const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Whether a service manager listens for notifications.
#[must_use]
pub fn is_listening() -> bool {
    std::env::var_os(NOTIFY_SOCKET).is_some()
}

/// Sends lines of `sd_notify(3)` to the service manager, if there is one. Never waits for it.
pub fn try_notify(state: &str) -> io::Result<()> {
    let Some(name) = std::env::var_os(NOTIFY_SOCKET) else { return Ok(()) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => platform::abstract_address(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}

/// Like [`try_notify`], but logs a failure. Use it for a message that is sent only once.
pub fn notify(state: &str) {
    if let Err(error) = try_notify(state) {
        tracing::warn!(%error, state, "could not notify systemd");
    }
}

/// Sets the line that `systemctl status` shows.
pub fn set_status(text: &str) -> io::Result<()> {
    // The text may quote another node's message. A line break in it would begin another
    // notification, such as `READY=1`.
    try_notify(&format!("STATUS={}", text.replace(char::is_control, " ")))
}

/// The unit's `WatchdogSec=`, if it applies to this process.
#[must_use]
pub fn watchdog_timeout() -> Option<Duration> {
    if std::env::var("WATCHDOG_PID").is_ok_and(|pid| pid != std::process::id().to_string()) {
        return None;
    }
    let micros = std::env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    Some(Duration::from_micros(micros))
}

/// If standard error goes to systemd's journal, prefixes each line of `text` with the syslog
/// priority for `level`. The journal removes the prefix, and stores it as the line's priority.
#[must_use]
pub fn with_priority(level: Level, text: &str) -> Cow<'_, str> {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(stderr_is_journal);
    if !*IS_JOURNAL {
        return Cow::Borrowed(text);
    }
    let prefix = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    Cow::Owned(text.split_inclusive('\n').flat_map(|line| [prefix, line]).collect::<String>())
}

/// Whether standard error is the stream that `JOURNAL_STREAM` names. The presence of the variable
/// is not enough, because a child process inherits it even if its output is redirected.
fn stderr_is_journal() -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let Ok(stderr) = rustix::fs::fstat(io::stderr()) else { return false };
    journal == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}
