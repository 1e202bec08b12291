//! The lines that `serve` prints for its operator, beside its log.

use leasehold_process::{exit, log, systemd};
use leasehold_util::error_chain;
use std::error::Error;
use std::process::ExitCode;
use tracing::Level;

pub(super) fn failed(error: &dyn Error) -> ExitCode {
    complain(&error_chain(error));
    ExitCode::from(exit::FAILED)
}

pub(super) fn say(line: &str) {
    log::STDOUT.line(line);
}

pub(super) fn complain(line: &str) {
    log::STDERR.line(systemd::with_priority(Level::ERROR, &format!("leasehold: {line}")));
}
