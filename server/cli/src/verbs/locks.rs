//! `leasehold locks`: the locks that are held or waited for.

use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use clap::{Arg, ArgMatches, Command};
use leasehold_wire::LockSummary;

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
            Arg::new("state")
                .long("state")
                .value_name("held|contended")
                .value_parser(["held", "contended"])
                .hide_possible_values(true)
                .help("Only those that are held, or held and waited for"),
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
        ("consistency", given.get_flag("stale").then_some("stale")),
    ];
    let filtered = query.iter().any(|(name, value)| *name != "consistency" && value.is_some());
    let empty = if filtered {
        "No such lock is held or waited for."
    } else {
        "No lock is held or waited for."
    };
    pages::show::<LockSummary<'static>>(service, given, "/v1/locks", &query, empty, table).await
}

fn table(locks: &[LockSummary<'static>]) -> Table {
    let mut table = Table::new(&[
        "LOCK", "HOLDER", "TOKEN", "SINCE", "ENDS IN", "WAITING", "MODE", "FROM", "RENEWED", "NOTE",
    ]);
    for lock in locks {
        let first = lock.holders.first();
        let more = lock.holders_total.saturating_sub(1);
        let holder = first.map(|one| match more {
            0 => one.client_id.clone().into_owned(),
            _ => format!("{} and {more} more", one.client_id),
        });
        table.row([
            lock.resource.clone().into_owned(),
            holder.unwrap_or_default(),
            first.map(|one| one.token.to_string()).unwrap_or_default(),
            first.map(|one| when::ago(one.granted_at)).unwrap_or_default(),
            when::left(first.and_then(|one| one.expires_in_ms)),
            lock.queue_length.to_string(),
            first.map(|one| holder::mode(one.mode)).unwrap_or_default(),
            holder::address(first.and_then(|one| one.address.as_deref())),
            holder::renewed(first.and_then(|one| one.renewed_at)),
            first.map(holder::note_of).unwrap_or_default(),
        ]);
    }
    table
}
