//! `leasehold audit`: lists the audit log, which records the actions of operators.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{pages, when};
use leasehold_wire::api::AuditRecord;

const AFTER: &str = "\
Example:
  leasehold audit --limit 20
  leasehold audit --from 'yesterday 13:00' --to 14:00";

/// Show the audit log, newest first
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Show records from this time on, such as 13:54, '10 min ago' or 2026-01-31T10:00:00Z
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Show records up to this time
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    #[command(flatten)]
    paging: pages::Paging,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let [from, to] = super::instant::period(given.from.as_deref(), given.to.as_deref())?;
    let query = [("from", from.as_deref()), ("to", to.as_deref())];
    let has_period = from.is_some() || to.is_some();
    let empty = if has_period {
        "The audit log has no record in this period."
    } else {
        "The audit log is empty."
    };
    pages::show(service, &given.paging, "/v1/audit", &query, empty, table).await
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
        .below(|one| one.settings.as_ref())
        .table()
}
