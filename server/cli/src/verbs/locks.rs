//! `leasehold locks`: the locks that are held or waited for.

use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use clap::{ArgMatches, Command};
use leasehold_wire::{LockSummary, WithPrincipals};

const AFTER: &str = "\
Example:
  leasehold locks --prefix payments/ --state contended";

pub(crate) fn command() -> Command {
    Command::new("locks")
        .about("List the locks that are held or waited for, by name")
        .after_help(AFTER)
        .arg(args::option("prefix", "TEXT", "Names that start with this"))
        .arg(args::option("domain", "DOMAIN", "Names in this domain"))
        .arg(args::option("client-id", "LABEL", "Held by this client"))
        .arg(
            args::option(
                "state",
                "held|contended",
                "Only those that are held, or held and waited for",
            )
            .value_parser(["held", "contended"])
            .hide_possible_values(true),
        )
        .arg(
            args::option(
                "sort",
                "ORDER",
                "waiting puts the oldest waiter first, waiters the longest queue",
            )
            .value_parser(["name", "waiting", "waiters", "oldest", "newest"]),
        )
        .arg(args::switch("stale", "Allow a stale read from any node"))
        .args(pages::flags())
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let query = [
        ("prefix", args::text(given, "prefix")),
        ("domain", args::text(given, "domain")),
        ("client_id", args::text(given, "client-id")),
        ("state", args::text(given, "state")),
        ("sort", args::text(given, "sort")),
        ("consistency", given.get_flag("stale").then_some("stale")),
    ];
    let filtered = query
        .iter()
        .any(|(name, value)| !["consistency", "sort"].contains(name) && value.is_some());
    let empty = if filtered {
        "No such lock is held or waited for."
    } else {
        "No lock is held or waited for."
    };
    pages::show(service, given, "/v1/locks", &query, empty, table).await
}

fn table(locks: &[WithPrincipals<LockSummary<'static>>]) -> Table {
    Table::of(locks.iter().map(|lock| (lock, lock.holders.first())))
        .column("LOCK", |(lock, _)| &lock.resource)
        .optional("HOLDER", |(lock, first)| {
            let label = holder::label(&first?.client_id, lock.holder_principals.first());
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
