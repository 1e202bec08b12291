//! `leasehold policy`: the commands of policy authors and operators.
//!
//! | file | does |
//! | --- | --- |
//! | `args` | the command line |
//! | `versions`, `bindings` | the commands that call the service |
//! | `apply`, [`file`](mod@file) | `apply` and `export`, and their TOML |
//! | `rules`, `mistakes` | rules in CEL with their messages, and the caret under a wrong one |
//! | `case` | `case` |
//! | `project` | `new` |
//! | [`input`] | reads files and `--set` |
//! | [`render`] | text for people |
//!
//! `check`, `test` and `bench` need the sandbox, so the root package runs them.

mod apply;
mod args;
mod bindings;
mod case;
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
    // Rules and their messages are paired by their positions, which only the matches have.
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
