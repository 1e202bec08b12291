//! `leasehold attention`: conditions that need an operator.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use clap::{ArgMatches, Command};
use leasehold_wire::{Attention, Severity};

const AFTER: &str = "\
Example:
  leasehold attention --output json | jq -e '.items == []'";

pub(crate) fn command() -> Command {
    Command::new("attention").about("Show conditions that need an operator").after_help(AFTER)
}

pub(crate) async fn run(_given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Attention<'static>>("/v1/attention", &[]).await?, render)
}

fn render(attention: &Attention<'_>) -> String {
    let table = Table::of(&attention.items)
        .column(
            "SEVERITY",
            |one| if one.severity == Severity::Critical { "critical" } else { "warning" },
        )
        .column("WHAT", |one| &one.code)
        .column("VALUE", |one| one.value)
        .column("BOUND", |one| one.threshold)
        .column("MESSAGE", |one| match &one.command {
            Some(command) => format!("{}. Command: `{command}`", one.message.trim_end_matches('.')),
            None => one.message.to_string(),
        })
        .table();
    if table.is_empty() { "Nothing needs attention.".to_owned() } else { table.to_string() }
}
