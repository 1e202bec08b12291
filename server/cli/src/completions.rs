//! `leasehold completions`: for shells.

use crate::failure::Failure;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use std::io;
use std::io::Write as _;

const AFTER: &str = "\
Example:
  leasehold completions bash > /etc/bash_completion.d/leasehold";

pub(crate) fn command() -> Command {
    Command::new("completions").about("Print completions for a shell").after_help(AFTER).arg(
        Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell)),
    )
}

pub(crate) fn run(given: &ArgMatches, whole: &Command) -> Result<(), Failure> {
    let Some(shell) = given.get_one::<Shell>("shell") else {
        return Err(Failure::Usage("for which shell?".to_owned()));
    };
    // The helper commands of `exec` are internal.
    let visible = whole.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let mut whole = Command::new("leasehold").subcommands(visible.collect::<Vec<_>>());
    // The generator panics on a write error such as a closed pipe, so it writes to memory.
    let mut text = Vec::new();
    clap_complete::generate(*shell, &mut whole, "leasehold", &mut text);
    match io::stdout().write_all(&text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(Failure::Output),
    }
}
