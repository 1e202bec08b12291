//! Selects the implementation of `leasehold exec`: the real one on Linux, and a refusal elsewhere.
//!
//! To stop its job before the lock expires, `exec` needs Linux's subreapers, parent-death signal
//! and `/proc`. Without them a job could outlive its lock, so other systems get no weaker version.
//! `--cfg leasehold_portable` builds the refusal on Linux too, so that it can be tested there.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use crate::exec::main as exec;

/// Fails with an explanation, without asking for the lock.
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) fn exec(_part: &str, _given: &clap::ArgMatches) -> std::process::ExitCode {
    let why = "exec needs Linux to stop a job before its lock ends, so the job was not started";
    crate::notice::plain("not_started", why);
    std::process::ExitCode::from(crate::exit::FAILED)
}
