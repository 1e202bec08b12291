//! Prints the messages of `serve` that are not log events, such as its addresses and the reason for
//! its exit. They ignore the log's filter and format, but share its queues, so printing never
//! blocks.

use leasehold_process::{exit, log, systemd};
use leasehold_util::error_chain;
use std::error::Error;
use std::process::ExitCode;
use tracing::Level;

/// Prints an error with its causes, and returns the exit code for a general failure.
pub(super) fn failed(error: &dyn Error) -> ExitCode {
    exit_with(exit::FAILED, &error_chain(error))
}

/// Prints why the node ends, and returns `code`.
pub(super) fn exit_with(code: u8, why: &str) -> ExitCode {
    complain(why);
    ExitCode::from(code)
}

/// Prints a line on standard output.
pub(super) fn say(line: &str) {
    log::STDOUT.line(line);
}

/// Prints an error message on standard error.
pub(super) fn complain(line: &str) {
    log::STDERR.line(systemd::with_priority(Level::ERROR, &format!("leasehold: {line}")));
}
