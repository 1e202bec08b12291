//! `leasehold policy`: runs `check`, `test` and `bench` in the sandbox of a node, without a node.

mod cases;
mod local;
mod written;

use clap::{ArgMatches, Subcommand as _};
use leasehold_cli::args::parsed;
use leasehold_cli::policy::Local;
use leasehold_cli::{Failure, call, execute, output, policy};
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
    let Some((_, line)) = given.subcommand().filter(|(name, _)| Local::has_subcommand(name)) else {
        return execute(given, |given| call(NAME, given, policy::run));
    };
    execute(line, |line| run_local(&parsed::<Local>(given)?, line))
}

/// `line` has the output format, and the positions that pair rules with their messages.
fn run_local(command: &Local, line: &ArgMatches) -> Result<ExitCode, Failure> {
    match command {
        Local::New { dir, language } => policy::new(dir, language, output::format(line))?,
        Local::Check(source) => local::check(source, line)?,
        Local::Test(test) => match &test.cases {
            Some(path) => return cases::run(&test.policy, path, line),
            None => local::test(test, line)?,
        },
        Local::Bench(bench) => local::bench(bench, line)?,
    }
    Ok(ExitCode::SUCCESS)
}
