//! `leasehold policy`: runs `check`, `test` and `bench` in the sandbox of a node, without a node.

mod cases;
mod local;
mod written;

use clap::ArgMatches;
use leasehold_cli::{call, execute, policy};
use leasehold_policy_host::sandbox;
use std::process::ExitCode;

pub use policy::NAME;

/// Compiles a policy if the sandbox has started this process for that. Every binary that can load
/// policies calls this first, before it starts a thread.
#[must_use]
pub fn compile_if_asked() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == sandbox::COMPILE_COMMAND).then(sandbox::compile_main)
}

/// Runs `leasehold policy`.
#[must_use]
pub fn main(given: &ArgMatches) -> ExitCode {
    match given.subcommand() {
        Some(("new", given)) => execute(given, policy::new),
        Some(("check", given)) => execute(given, local::check),
        Some(("test", given)) if given.contains_id("cases") => execute(given, cases::run),
        Some(("test", given)) => execute(given, local::test),
        Some(("bench", given)) => execute(given, local::bench),
        _ => execute(given, |given| call(NAME, given, policy::run)),
    }
}
