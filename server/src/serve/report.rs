//! The lines that `serve` prints for its operator, beside its log.

use leasehold_process::{exit, log, systemd};
use leasehold_util::error_chain;
use std::error::Error;
use std::process::ExitCode;
use tracing::Level;

pub(super) fn failed(error: &dyn Error) -> ExitCode {
    exit_with(exit::FAILED, &error_chain(error))
}

/// Prints why the node ends, and returns `code`.
pub(super) fn exit_with(code: u8, why: &str) -> ExitCode {
    complain(why);
    ExitCode::from(code)
}

pub(super) fn say(line: &str) {
    log::STDOUT.line(line);
}

pub(super) fn complain(line: &str) {
    log::STDERR.line(systemd::with_priority(Level::ERROR, &format!("leasehold: {line}")));
}
