//! `leasehold fence`: manages and tests the fence in a store. Needs no Leasehold server.

mod args;
mod kit;
mod test;

pub(crate) use args::{NAME, command};

use crate::failure::Failure;
use crate::output;
use args::Store;
use clap::ArgMatches;
use leasehold_fences::postgres;
use std::process::ExitCode;

pub(crate) async fn run(given: &ArgMatches) -> Result<ExitCode, Failure> {
    let Some((name, given)) = given.subcommand() else {
        return Err(Failure::Usage("install, status, remove or test?".to_owned()));
    };
    if name == "install" && given.get_flag("print") {
        return kit::print(given).map(|()| ExitCode::SUCCESS);
    }
    if name == "remove" && given.get_flag("print") {
        return output::part(&postgres::remove_script()).map(|()| ExitCode::SUCCESS);
    }
    let store = Store::from(given)?;
    match name {
        "install" => kit::install(&store, given).await,
        "status" => return kit::status(&store, given).await,
        "remove" => kit::remove(&store, given).await,
        _ => return test::run(&store, given).await,
    }
    .map(|()| ExitCode::SUCCESS)
}
