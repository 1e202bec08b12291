//! The entry point of `leasehold policy`.
//!
//! `check`, `test` and `bench` run a policy in the same Wasm sandbox that a node uses, without a
//! server, and are implemented here. The other subcommands need no sandbox, and are passed on to
//! `leasehold_cli::policy`.

mod bindings;
mod cases;
mod local;
mod written;

use clap::{ArgMatches, Subcommand as _};
use leasehold_cli::args::parsed;
use leasehold_cli::policy::{Local, Test};
use leasehold_cli::{Failure, call, execute, output, policy};
use leasehold_policy_host::sandbox;
use std::process::ExitCode;

pub use policy::NAME;

/// The sandbox compiles a policy in a child process of the same binary. If this process is such a
/// child, this compiles the policy and returns the exit code. Every binary that can load policies
/// must call this first, before it starts a thread.
#[must_use]
pub fn compile_if_asked() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == sandbox::COMPILE_COMMAND).then(sandbox::compile_main)
}

/// Runs `leasehold policy`.
pub fn main(given: &ArgMatches) -> ExitCode {
    let Some((_, line)) = given.subcommand().filter(|(name, _)| Local::has_subcommand(name)) else {
        return execute(given, |given| call(NAME, given, policy::run));
    };
    execute(line, |line| run_local(&parsed::<Local>(given)?, line))
}

/// Runs a subcommand that needs no server. `line` is its raw matches, which have the output format,
/// and the positions that pair each `--message` with its `--rule`.
fn run_local(command: &Local, line: &ArgMatches) -> Result<ExitCode, Failure> {
    match command {
        Local::New { dir, language } => policy::new(dir, language, output::format(line))?,
        Local::Check(source) => local::check(source, line)?,
        Local::Test(test) => return run_test(test, line),
        Local::Bench(bench) => local::bench(bench, line)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn run_test(flags: &Test, line: &ArgMatches) -> Result<ExitCode, Failure> {
    let has_bindings = bindings::is_file_of_bindings(&flags.policy.file);
    if !has_bindings && (flags.enforce || !flags.module.is_empty()) {
        let why = "--enforce and --module are for a .toml file of bindings";
        return Err(policy::input::wrong(&flags.policy.file, why));
    }
    match &flags.cases {
        Some(path) if has_bindings => return cases::run_on_bindings(flags, path, line),
        Some(path) => return cases::run(&flags.policy, path, line),
        None if has_bindings => bindings::test(flags, line)?,
        None => local::test(flags, line)?,
    }
    Ok(ExitCode::SUCCESS)
}
