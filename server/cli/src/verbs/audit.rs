//! `leasehold audit`: lists the audit log, which records the actions of operators.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{pages, when};
use leasehold_wire::api::AuditRecord;

const AFTER: &str = "\
Example:
  leasehold audit --limit 20";

/// Show the audit log, newest first
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    #[command(flatten)]
    paging: pages::Paging,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let empty = "The audit log is empty.";
    pages::show(service, &given.paging, "/v1/audit", &[], empty, table).await
}

fn table(records: &[AuditRecord<'static>]) -> Table {
    Table::of(records)
        .column("WHEN", |one| when::both(one.happened_at))
        .column("WHO", |one| &one.principal)
        .column("FROM", |one| &one.source)
        .column("ACTION", |one| &one.action)
        .column("TARGET", |one| &one.target)
        .optional("TOKEN", |one| one.token)
        .column("RESULT", |one| &one.result)
        .column("REVISION", |one| &one.revision)
        .column("REASON", |one| &one.reason)
        .below(|one| one.rule.as_ref())
        .table()
}
