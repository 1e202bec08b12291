//! Assembles the command line of `leasehold` from the subcommands that the other modules and crates
//! define.

use crate::{overview, settings};
use clap::Command;
use leasehold_local::{backup, demo, generate, restore};

const AFTER: &str = "\
Examples:
  leasehold demo
  leasehold serve
  leasehold exec --resource nightly -- echo 'I hold the lock'

Run `leasehold help COMMAND` for the options and examples of a command.";

/// The version, with the commit if the build recorded one.
fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    match option_env!("BUILD_COMMIT") {
        Some(commit) => format!("{version} (commit {commit})"),
        None => version.to_owned(),
    }
}

/// The text of `--version`. It adds the supported data format and command version (the format of
/// Raft log entries), which operators compare before an upgrade or a rollback.
fn long_version() -> String {
    let (format, commands) = (leasehold_node::DATA_FORMAT, leasehold_core::Command::NEWEST);
    format!(
        "{}\nreads data format {format}, knows commands up to version {commands}, speaks HTTP API v1",
        version()
    )
}

/// The definition of the whole command line, with all subcommands.
#[must_use]
pub fn command() -> Command {
    let data = [
        backup::command(),
        restore::restore_command(),
        restore::recover_command(),
        generate::command(),
    ];
    let whole = Command::new("leasehold")
        .about("A distributed lock service with fencing tokens")
        .after_help(AFTER)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .version(version())
        .long_version(long_version())
        .propagate_version(true)
        .subcommand(settings::serve_command())
        .subcommand(demo::command())
        .subcommands(demo::cleanup::commands())
        .subcommands(leasehold_cli::commands(data))
        .mut_subcommands(overview::reflow);
    let template = overview::template(&whole);
    whole.help_template(template)
}
