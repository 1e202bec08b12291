//! Sets up the log on standard error.
//!
//! Log lines and panic messages go through a bounded queue (`leasehold_process::log`), which drops
//! lines when it is full. So a reader of standard error that stalls, such as a full pipe, never
//! blocks the node.

use leasehold_process::{log, systemd};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

/// The default filter. The `refused` targets would log every refused request, so they are off.
const DEFAULT: &str = "warn,leasehold=info,leasehold_http::refused=off,leasehold_fence_proxy::refused=off,openraft=off";

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Starts logging. `LEASEHOLD_LOG` holds `tracing_subscriber` directives. The default is `info` for
/// our crates and `warn` for others.
pub fn start(json: bool) {
    let typed = std::env::var_os("LEASEHOLD_LOG").unwrap_or_default();
    let read = filter(&typed.to_string_lossy());
    let mistake = read.as_ref().err().cloned();
    let filter = read.unwrap_or_else(|_| EnvFilter::new(DEFAULT));
    log::STDERR.start();
    let colours = io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt()
        .with_ansi(colours)
        .with_env_filter(filter)
        // The subscriber would write its own errors directly to standard error, which can block.
        .log_internal_errors(false)
        .with_writer(Stderr(Level::INFO).with_filter(is_wanted));
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default();
        log::STDERR.line(systemd::with_priority(Level::ERROR, &format!("thread '{name}' {panic}")));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            log::STDERR.line(systemd::with_priority(Level::ERROR, &backtrace.to_string()));
        }
        // A panic of the main thread ends the process, which would lose the queued lines.
        if name == "main" {
            log::flush();
        }
    }));
    // An error means that a test has set a subscriber before.
    let _ = if json { lines.json().try_init() } else { lines.with_target(false).try_init() };
    if let Some(why) = mistake {
        tracing::warn!(
            ?typed,
            why,
            "LEASEHOLD_LOG is ignored: the value must be a log filter like `info` or \
             `warn,leasehold=info`"
        );
    }
}

/// Silences the log of the HTTP library for the rest of the shutdown. Its workers stop before its
/// accept loop does, so it would report a connection that arrives in between as an error.
pub(crate) fn begin_stop() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

fn is_wanted(event: &Metadata<'_>) -> bool {
    !(IS_STOPPING.load(Ordering::Relaxed) && event.target().starts_with("actix_server"))
}

/// A writer into the queue for standard error. It knows the level of its event, so that the line
/// can get a priority for systemd's journal. Each call of `write` is one whole event.
struct Stderr(Level);

impl MakeWriter<'_> for Stderr {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(*event.level())
    }
}

impl Write for Stderr {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        log::STDERR.line(systemd::with_priority(self.0, text.trim_end_matches('\n')));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Builds the filter from the value of `LEASEHOLD_LOG`. Directives without a global level are added
/// to the default filter instead of replacing it, so that a misspelt target does not silence the
/// whole log.
fn filter(typed: &str) -> Result<EnvFilter, String> {
    let mut directives: Vec<&str> =
        typed.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
    let is_level = |word: &&str| word.parse::<LevelFilter>().is_ok();
    // The parser would take a misspelt level, such as `inof`, for the name of a target. So a bare
    // word must look like a target to be accepted.
    let is_target =
        |word: &str| word.contains(['=', ':', '_']) || ["leasehold", "openraft"].contains(&word);
    if let Some(word) = directives.iter().find(|word| !is_level(word) && !is_target(word)) {
        return Err(format!("{word} is not a log level"));
    }
    if !directives.iter().any(is_level) {
        directives.insert(0, DEFAULT);
    }
    // Only `--log-requests` writes to this target, and that flag should work whatever the global
    // level is.
    directives.insert(0, "leasehold_http::requests=info");
    EnvFilter::try_new(directives.join(",")).map_err(|error| error.to_string())
}
