//! `leasehold fence`: installs, inspects, tests and removes a fence in PostgreSQL or Redis.
//!
//! A fence is a check in the user's database that refuses writes with a stale fencing token. These
//! commands talk only to that database, and need no Leasehold server.

mod args;
mod kit;
mod test;

pub(crate) use args::{NAME, command};

use crate::failure::Failure;
use crate::output;
use args::{Fence, Store, StoreArgs};
use clap::ArgMatches;
use leasehold_fences::postgres;
use std::process::ExitCode;

pub(crate) async fn run(given: &ArgMatches) -> Result<ExitCode, Failure> {
    let asked: Fence = crate::args::parsed(given)?;
    let format = output::format(crate::innermost(given));
    let store = |args: &StoreArgs| Store::new(args, format);
    match asked {
        Fence::Install(args) if args.print => kit::print(&args)?,
        Fence::Install(args) => kit::install(&store(&args.store)?, &args.grant_to, format).await?,
        Fence::Remove(args) if args.print => output::part(&postgres::remove_script())?,
        Fence::Remove(args) => kit::remove(&store(&args.store)?, &args, format).await?,
        Fence::Status(args) => return kit::status(&store(&args)?, format).await,
        Fence::Test(args) => return test::run(&store(&args.store)?, *args, format).await,
    }
    Ok(ExitCode::SUCCESS)
}
