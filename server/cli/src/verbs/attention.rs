//! `leasehold attention`: lists the cluster's *concerns*, the current problems that need an
//! operator.

use super::same_cluster::Unchecked;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::{Attention, Severity};

const AFTER: &str = "\
With several servers, each that the command cannot reach or does not trust is listed as the concern
server_unchecked. The command fails if they belong to different clusters.

Example:
  leasehold attention --output json | jq -e '.items == []'";

/// Show problems that need an operator
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(flags: &clap::ArgMatches, service: &Service) -> Result<(), Failure> {
    let reply = service.get::<Attention<'static>>("/v1/attention", &[]).await?;
    let mut attention = reply.value;
    // Report each server that we cannot reach as a concern, and not as a warning on standard error.
    // A monitoring script looks only at the items, and would otherwise pass while a server is down.
    let unchecked = super::same_cluster::check(flags, service).await?;
    attention.items.extend(unchecked.iter().map(Unchecked::concern));
    service.output.show(&attention, |all| table(all).text_or("Nothing needs attention."))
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
