//! `leasehold clients`: lists the clients that hold a lock, wait for one, or have a lease.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{holder, pages, when};
use leasehold_wire::api::ClientSummary;

const AFTER: &str = "\
Example:
  leasehold clients --limit 20";

/// List the clients that have locks, waits or leases
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Show only this client
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
    #[command(flatten)]
    paging: pages::Paging,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let empty = "No client holds a lock, waits for one or has a lease.";
    let query = [("client_id", given.client_id.as_deref())];
    pages::show(service, &given.paging, "/v1/clients", &query, empty, table).await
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
