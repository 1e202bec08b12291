//! Command-line arguments that several commands share. The doc comments of their fields are the
//! texts of `--help`.

use crate::duration::duration;
pub(crate) use crate::duration::ms;
use crate::failure::Failure;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgMatches, FromArgMatches};
use leasehold_wire::api::{Mode, PERMITS_MAX, SetDomain};
use std::time::Duration;

/// Reads the arguments of a command into the type that declared them.
pub fn parsed<T: FromArgMatches>(given: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(given).map_err(|error| Failure::Usage(error.to_string()))
}

/// How many clients may hold the lock at once.
#[derive(Debug, clap::Args)]
pub(crate) struct Sharing {
    /// The lock mode: exclusive (one holder) or shared (many readers) [default: exclusive]
    #[arg(long, value_name = "MODE", value_parser = mode_parser(), hide_possible_values = true)]
    mode: Option<Mode>,
    /// Use the lock as a semaphore with at most N holders (1 to 1024)
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PERMITS_MAX)))]
    pub(crate) permits: Option<u16>,
}

impl Sharing {
    /// The value of `--mode`. A semaphore is always shared.
    pub(crate) fn mode(&self) -> Result<Mode, Failure> {
        if self.permits.is_none() {
            return Ok(self.mode.unwrap_or(Mode::Exclusive));
        }
        if self.mode == Some(Mode::Exclusive) {
            let why = "--permits makes the lock a semaphore, which is always shared: \
                       leave out --mode exclusive";
            return Err(Failure::Usage(why.to_owned()));
        }
        Ok(Mode::Shared)
    }
}

fn mode_parser() -> impl TypedValueParser<Value = Mode> {
    PossibleValuesParser::new(Mode::WORDS).try_map(|word| word.parse::<Mode>())
}

/// Parses the `--hold-target` of an acquire.
pub(crate) fn hold_target(text: &str) -> Result<Duration, String> {
    // A bare 0 needs no advice about its unit, because no unit would make it valid.
    let target = if text == "0" { Duration::ZERO } else { duration(text)? };
    if !SetDomain::HOLD_TARGET_MS.contains(&ms(target)) {
        return Err("the hold target must be from 50ms to 1h".to_owned());
    }
    Ok(target)
}

/// The metadata of a lock or a lease.
#[derive(Debug, clap::Args)]
pub(crate) struct Metadata {
    /// Metadata to attach, visible to anyone who can read the lock; can be repeated
    #[arg(long = "metadata", value_name = "NAME=VALUE", value_parser = pair)]
    pub(crate) pairs: Vec<(String, String)>,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("the value has no `=`: write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The optional reason of an audited change.
#[derive(Debug, clap::Args)]
pub(crate) struct Reason {
    /// The reason to record in the audit log (1 to 512 bytes)
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl Reason {
    pub(crate) fn text(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}
