//! `leasehold locks`: the locks that are held or waited for.

use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{holder, pages, when};
use leasehold_wire::api::LockSummary;

const AFTER: &str = "\
Example:
  leasehold locks --prefix payments/ --state contended";

/// List the locks that have holders or waiters
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Show only locks whose names start with this prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Show only locks in this domain (the first segment of the name)
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// Show only locks that this client holds
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
    /// Show only locks that are held, or that are held and have waiters
    #[arg(long, value_name = "held|contended")]
    #[arg(value_parser = ["held", "contended"], hide_possible_values = true)]
    state: Option<String>,
    /// The sort order: `waiting` puts the longest wait first, `waiters` the longest queue
    #[arg(long, value_name = "ORDER")]
    #[arg(value_parser = ["name", "waiting", "waiters", "oldest", "newest"])]
    sort: Option<String>,
    /// Allow a stale read from any node
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    paging: pages::Paging,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let query = [
        ("prefix", given.prefix.as_deref()),
        ("domain", given.domain.as_deref()),
        ("client_id", given.client_id.as_deref()),
        ("state", given.state.as_deref()),
        ("sort", given.sort.as_deref()),
        ("consistency", given.stale.then_some("stale")),
    ];
    let filtered = query
        .iter()
        .any(|(name, value)| !["consistency", "sort"].contains(name) && value.is_some());
    let empty = if filtered {
        "No such lock is held or waited for."
    } else {
        "No lock is held or waited for."
    };
    pages::show(service, &given.paging, "/v1/locks", &query, empty, table).await
}

fn table(locks: &[LockSummary<'static>]) -> Table {
    Table::of(locks.iter().map(|lock| (lock, lock.holders.first())))
        .column("LOCK", |(lock, _)| &lock.resource)
        .optional("HOLDER", |(lock, first)| {
            let label = holder::label_of(first?);
            match lock.holders_total.saturating_sub(1) {
                0 => Some(label),
                more => Some(format!("{label} and {more} more")),
            }
        })
        .optional("TOKEN", |(_, first)| Some(first?.token))
        .optional("SINCE", |(_, first)| Some(when::ago(first?.granted_at)))
        .optional("ENDS IN", |(_, first)| first?.expires_in_ms.map(human))
        .column("WAITING", |(lock, _)| lock.queue_length)
        .optional("MODE", |(_, first)| Some(holder::mode(first?.mode)))
        .optional("FROM", |(_, first)| first?.address.as_deref())
        .optional("RENEWED", |(_, first)| first?.renewed_at.map(when::ago))
        .optional("NOTE", |(_, first)| first.map(holder::note_of))
        .optional("OLDEST WAITER", |(lock, _)| lock.waiting_since.map(when::ago))
        .optional("PERMITS", |(lock, _)| {
            lock.semaphore.as_ref().map(|it| format!("{} of {}", it.used, it.permits))
        })
        .table()
}
