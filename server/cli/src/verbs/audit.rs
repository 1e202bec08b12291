//! `leasehold audit`: the records of operator actions.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{pages, when};
use clap::{ArgMatches, Command};
use leasehold_wire::AuditRecord;

const AFTER: &str = "\
Example:
  leasehold audit --limit 20";

pub(crate) fn command() -> Command {
    Command::new("audit")
        .about("List what operators did, newest first")
        .after_help(AFTER)
        .args(pages::flags())
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let empty = "No operator has done anything.";
    pages::show::<AuditRecord<'static>>(service, given, "/v1/audit", &[], empty, table).await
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
        .table()
}
