//! `leasehold attention`: conditions that need an operator.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::{Attention, Severity};

const AFTER: &str = "\
With several servers, the command warns of each that it cannot reach or does not trust, and fails if
they belong to different clusters.

Example:
  leasehold attention --output json | jq -e '.items == []'";

/// Show problems that need an operator
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(flags: &clap::ArgMatches, service: &Service) -> Result<(), Failure> {
    let attention = service.get::<Attention<'static>>("/v1/attention", &[]).await?;
    let unchecked = super::same_cluster::check(flags, service).await?;
    for server in &unchecked {
        server.warn();
    }
    let empty = match unchecked.len() {
        0 => "Nothing needs attention.".to_owned(),
        count => format!(
            "The cluster reports no problem, but {count} of the servers could not be checked."
        ),
    };
    service.show(&attention, |attention| table(attention).text_or(&empty))
}

fn table(attention: &Attention<'_>) -> Table {
    Table::of(&attention.items)
        .column(
            "SEVERITY",
            |one| if one.severity == Severity::Critical { "critical" } else { "warning" },
        )
        .column("WHAT", |one| &one.code)
        .column("VALUE", |one| one.value)
        .column("THRESHOLD", |one| one.threshold)
        .column("MESSAGE", |one| match &one.command {
            Some(command) => format!("{}. Command: `{command}`", one.message.trim_end_matches('.')),
            None => one.message.to_string(),
        })
        .table()
}
