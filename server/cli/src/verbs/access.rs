//! `leasehold access`: who was denied, and who still comes without a credential.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use clap::{ArgMatches, Command};
use leasehold_wire::Access;

const AFTER: &str = "\
It covers the last hour. Once no straggler is newer than your last change of a client,
`--auth transitional` can become `required`.

Example:
  leasehold access --output json | jq -e '.stragglers == []'";

pub(crate) fn command() -> Command {
    Command::new("access")
        .about("Show who was denied, and who comes without a credential")
        .after_help(AFTER)
}

pub(crate) async fn run(_given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Access>("/v1/access", &[]).await?, render)
}

fn render(Access { denials, stragglers, missing_nodes }: &Access) -> String {
    let denials = Table::of(denials)
        .column("DENIED", |one| one.at)
        .column("NODE", |one| one.node)
        .column("SOURCE", |one| &one.source)
        .column("COUNT", |one| one.count)
        .column("FIRST CAUSE", |one| &one.detail)
        .table();
    let stragglers = Table::of(stragglers)
        .column("STRAGGLER", |one| &one.source)
        .column("NODE", |one| one.node)
        .column("LAST", |one| one.at)
        .column("ANONYMOUS", |one| one.anonymous)
        .column("PLAIN", |one| one.plain)
        .column("USER AGENT", |one| &one.user_agent)
        .table();
    let tables = [(stragglers, "No stragglers."), (denials, "No denials.")];
    let parts = tables
        .map(|(table, none)| if table.is_empty() { none.to_owned() } else { table.to_string() });
    let missing = missing_nodes.iter().map(|id| format!("Node {id} did not report."));
    parts.into_iter().chain(missing).collect::<Vec<_>>().join("\n\n")
}
