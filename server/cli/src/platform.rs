//! What differs between systems: `exec` runs only on Linux.
//!
//! It stops its job in time with a subreaper, a parent-death signal and `/proc`. Without them a job
//! could outlive its lock, so there is no weaker form.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use crate::exec::main as exec;

/// Refuses before it asks for the lock.
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) fn exec(_part: &str, _given: &clap::ArgMatches) -> std::process::ExitCode {
    let why = "exec needs Linux to stop a job before its lock ends, so the job was not started";
    crate::notice::plain("not_started", why);
    std::process::ExitCode::from(crate::exit::FAILED)
}
