//! `leasehold completions`: prints the script with which a shell completes our commands and flags.

use crate::failure::Failure;
use clap::{ArgMatches, Args as _, Command};
use clap_complete::Shell;

const AFTER: &str = "\
Example:
  leasehold completions bash > /etc/bash_completion.d/leasehold";

/// Print a shell completion script
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
struct Args {
    /// The shell to print it for
    shell: Shell,
}

pub(crate) fn command() -> Command {
    Args::augment_args(Command::new("completions"))
}

/// Prints the script for `whole`, the definition of the binary's entire command line.
pub(crate) fn run(given: &ArgMatches, whole: &Command) -> Result<(), Failure> {
    let Args { shell } = crate::args::parsed(given)?;
    // Leave out the hidden commands, such as the helper processes of `exec`.
    let visible = whole.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let mut whole = Command::new("leasehold").subcommands(visible.collect::<Vec<_>>());
    // The generator panics on a write error such as a closed pipe, so it writes to memory.
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut whole, "leasehold", &mut text);
    crate::output::part(&String::from_utf8_lossy(&text))
}
