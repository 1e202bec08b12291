//! Log lines on standard error. Nothing waits for their reader.

use leasehold_cli::log;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal as _;
use tracing_subscriber::EnvFilter;

/// Starts logging. `LEASEHOLD_LOG` chooses what is logged, in the directives of
/// `tracing_subscriber`; by default our own information and everybody's warnings.
pub fn start(json: bool) {
    let filter = EnvFilter::try_from_env("LEASEHOLD_LOG").unwrap_or_else(|_| {
        EnvFilter::new("warn,leasehold=info,leasehold_node=info,leasehold_http=info,leasehold_http::refused=off,leasehold_fence_proxy::refused=off,openraft=off")
    });
    log::STDERR.start();
    let colours = std::io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt()
        .with_ansi(colours)
        .with_env_filter(filter)
        // Those would be written past the queue.
        .log_internal_errors(false)
        .with_writer(|| &log::STDERR);
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default();
        log::STDERR.line(format_args!("thread '{name}' {panic}"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            log::STDERR.line(backtrace);
        }
        if name == "main" {
            log::flush();
        }
    }));
    // An error means that a test has set a subscriber before.
    let _ = if json { lines.json().try_init() } else { lines.with_target(false).try_init() };
}
