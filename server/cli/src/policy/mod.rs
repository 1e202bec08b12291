//! `leasehold policy`: the commands of policy authors and operators.
//!
//! A *policy* is a WebAssembly program that allows, denies or adjusts lock requests, and each
//! upload of it is a *version*. A *binding* applies one version, with settings, to the resources
//! that match a pattern.
//!
//! | file | does |
//! | --- | --- |
//! | `args` | declares the subcommands and flags |
//! | `versions` | uploads, lists, back-tests and deletes policies |
//! | `bindings` | changes one binding |
//! | `apply`, [`file`](mod@file) | `apply` and `export`, and their TOML file |
//! | `domains`, `diff` | the domains in that file, and the differences that `apply` shows |
//! | `rules`, `mistakes` | handle rules in the expression language CEL, and show errors in them |
//! | `case` | turns a recent denial into a test case |
//! | `project` | `new`, which creates a project for a policy |
//! | [`input`] | reads files and `--set` |
//! | [`render`] | formats results for people |
//!
//! `check`, `test` and `bench` need the Wasm sandbox, so the crate `leasehold_local` runs them.

mod apply;
mod args;
mod bindings;
mod case;
mod diff;
mod domains;
pub mod file;
pub mod input;
mod mistakes;
mod project;
pub mod render;
mod rules;
mod versions;

pub(crate) use args::command;
pub use args::{Bench, Context, Local, LocalPolicy, Named, Test, named};
pub use mistakes::point_at_mistakes;
pub use project::new;

use crate::args::parsed;
use crate::failure::Failure;
use crate::service::Service;
use args::Remote;
use clap::ArgMatches;
use leasehold_wire::api::BindingMode;

/// The name of the command.
pub const NAME: &str = "policy";

/// Whether the command is a quick read, which does not wait for unreachable servers.
pub(crate) fn fails_fast(given: &ArgMatches) -> bool {
    matches!(parsed::<Remote>(given), Ok(Remote::List | Remote::Show { .. } | Remote::Case(_)))
}

/// Runs a subcommand that calls the service.
pub async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let command: Remote = parsed(given)?;
    // A `--message` belongs to the `--rule` before it. The parsed arguments have lost that order,
    // so some commands also need the subcommand's raw matches.
    let line = given.subcommand().map_or(given, |(_, line)| line);
    match &command {
        Remote::Push(given) => versions::push(given, service).await,
        Remote::Pull(given) => versions::pull(given, service).await,
        Remote::List => versions::list(service).await,
        Remote::Show { name } => versions::show(name, service).await,
        Remote::Case(given) => case::print(given, service).await,
        Remote::Delete(given) => versions::delete(given, service).await,
        Remote::Backtest(given) => versions::backtest(given, line, service).await,
        Remote::Bind(given) => bindings::bind(given, line, service).await,
        Remote::Shadow(given) => bindings::switch(given, service, BindingMode::Shadow).await,
        Remote::Enforce(given) => bindings::switch(given, service, BindingMode::Enforce).await,
        Remote::Rollback(given) => bindings::roll_back(given, service).await,
        Remote::Unbind(given) => bindings::unbind(given, service).await,
        Remote::Apply(given) => apply::apply(given, service).await,
        Remote::Export => apply::export(service).await,
    }
}
