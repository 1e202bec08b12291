//! `leasehold clients`: clients with grants, tickets or leases.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use clap::{ArgMatches, Command};
use leasehold_wire::ClientSummary;

const AFTER: &str = "\
Example:
  leasehold clients --limit 20";

pub(crate) fn command() -> Command {
    Command::new("clients")
        .about("List the clients that hold, wait or have leases")
        .after_help(AFTER)
        .arg(args::option("client-id", "LABEL", "Only this one"))
        .args(pages::flags())
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let empty = "No client holds, waits or has a lease.";
    let query = [("client_id", args::text(given, "client-id"))];
    pages::show::<ClientSummary<'static>>(service, given, "/v1/clients", &query, empty, table).await
}

fn table(clients: &[ClientSummary<'static>]) -> Table {
    Table::of(clients)
        .column("CLIENT", |one| &one.client_id)
        .column("LEASES", |one| one.leases)
        .column("GRANTS", |one| one.grants)
        .column("WAITING", |one| one.waiting)
        .column("PRINCIPAL", |one| &one.principal)
        .optional("FROM", |one| one.address.as_deref())
        .optional("RENEWED", |one| one.renewed_at.map(when::ago))
        .column("NOTE", |one| holder::note(None, &[&one.metadata]))
        .table()
}
