//! `leasehold policy`: the commands of policy authors and operators.
//!
//! | file | does |
//! | --- | --- |
//! | `args` | the command line |
//! | `versions`, `bindings` | the commands that call the service |
//! | `file` | `apply` and `export`, and their TOML |
//! | `rules`, `mistakes` | rules in CEL with their messages, and the caret under a wrong one |
//! | `project` | `new` |
//! | [`input`] | reads files and `--set` |
//! | [`render`] | text for people |
//!
//! `check`, `test` and `bench` need the sandbox, so the root package runs them.

mod args;
mod bindings;
mod file;
pub mod input;
mod mistakes;
mod project;
pub mod render;
mod rules;
mod versions;

pub(crate) use args::command;
pub use mistakes::point_at_mistakes;
pub use project::new;

use crate::failure::Failure;
use crate::service::Service;
use clap::ArgMatches;
use leasehold_wire::BindingMode;

/// The name of the command.
pub const NAME: &str = "policy";

/// Runs a subcommand that calls the service.
pub async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let done = match given.subcommand() {
        Some(("push", given)) => versions::push(given, service).await,
        Some(("pull", given)) => versions::pull(given, service).await,
        Some(("apply", given)) => file::apply(given, service).await,
        Some(("export", _)) => file::export(service).await,
        Some(("list", _)) => versions::list(service).await,
        Some(("show", given)) => versions::show(given, service).await,
        Some(("delete", given)) => versions::delete(given, service).await,
        Some(("backtest", given)) => versions::backtest(given, service).await,
        Some(("bind", given)) => bindings::bind(given, service).await,
        Some(("shadow", given)) => bindings::switch(given, service, BindingMode::Shadow).await,
        Some(("enforce", given)) => bindings::switch(given, service, BindingMode::Enforce).await,
        Some(("rollback", given)) => bindings::roll_back(given, service).await,
        Some(("unbind", given)) => bindings::unbind(given, service).await,
        _ => Err(Failure::Usage("see `leasehold policy --help`".to_owned())),
    };
    done.map_err(versions::with_upgrade_hint)
}
