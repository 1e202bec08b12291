//! Arguments that several commands share.

use crate::duration::duration;
pub(crate) use crate::duration::ms;
use clap::builder::{PossibleValuesParser, StyledStr, TypedValueParser as _};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use leasehold_wire::{Mode, PERMITS_MAX};

pub(crate) fn resource() -> Arg {
    positional("resource", "RESOURCE", "The name of the lock")
}

pub(crate) fn token() -> Arg {
    positional("token", "TOKEN", "The token of the grant").value_parser(clap::value_parser!(u64))
}

pub(crate) fn client_id() -> Arg {
    Arg::new("client-id").long("client-id").value_name("LABEL")
}

pub(crate) fn ttl() -> Arg {
    Arg::new("ttl").long("ttl").value_name("TIME").value_parser(duration)
}

pub(crate) fn wait() -> Arg {
    Arg::new("wait").long("wait").value_name("TIME").value_parser(duration)
}

pub(crate) fn mode() -> Arg {
    let words = PossibleValuesParser::new(["exclusive", "shared"]);
    option("mode", "MODE", "exclusive, or shared: many readers, no writer")
        .value_parser(words.map(|word| match word.as_str() {
            "shared" => Mode::Shared,
            _ => Mode::Exclusive,
        }))
        .default_value("exclusive")
        .hide_possible_values(true)
}

pub(crate) fn permits() -> Arg {
    option("permits", "N", "Take a permit of a semaphore that at most N hold at once: 1 to 1024")
        .value_parser(clap::value_parser!(u16).range(1..=i64::from(PERMITS_MAX)))
}

/// The value of [`mode`], which [`permits`] makes shared.
pub(crate) fn mode_of(given: &ArgMatches) -> Result<Mode, String> {
    let mode: Mode = value(given, "mode");
    if !given.contains_id("permits") {
        return Ok(mode);
    }
    if mode == Mode::Exclusive && given.value_source("mode") == Some(ValueSource::CommandLine) {
        return Err("--permits takes a shared lock: leave out --mode exclusive".to_owned());
    }
    Ok(Mode::Shared)
}

pub(crate) fn metadata() -> Arg {
    let pair = |text: &str| {
        let pair = text.split_once('=').ok_or("write NAME=VALUE");
        pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    option(
        "metadata",
        "NAME=VALUE",
        "A string pair that readers of the lock see; may be given several times",
    )
    .action(ArgAction::Append)
    .value_parser(pair)
}

/// The values of [`metadata`].
pub(crate) fn pairs(given: &ArgMatches) -> impl Iterator<Item = &(String, String)> {
    given.get_many("metadata").into_iter().flatten()
}

/// A flag with a value.
pub fn option(name: &'static str, value: &'static str, help: impl Into<StyledStr>) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help.into())
}

/// A required argument without a flag.
pub fn positional(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).value_name(value).required(true).help(help)
}

/// A command that only holds others.
pub fn group(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).subcommand_required(true).arg_required_else_help(true)
}

/// A flag without a value.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

pub(crate) fn reason() -> Arg {
    option("reason", "TEXT", "Why, for the audit: 1 to 512 bytes")
}

/// The value of a string argument; `None` also if the command does not define it.
pub fn text<'a>(given: &'a ArgMatches, name: &str) -> Option<&'a str> {
    given.try_get_one::<String>(name).ok().flatten().map(String::as_str)
}

/// The parsed value of an argument, or the default of its type if there is none.
pub fn value<T: Clone + Default + Send + Sync + 'static>(given: &ArgMatches, name: &str) -> T {
    given.get_one(name).cloned().unwrap_or_default()
}

/// The values of a string argument that may be repeated.
pub fn all(given: &ArgMatches, name: &str) -> Vec<String> {
    given.get_many(name).unwrap_or_default().cloned().collect()
}
