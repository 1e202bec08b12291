//! `leasehold grants`: the history.

use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use clap::{ArgMatches, Command, value_parser};
use leasehold_wire::{EndedHow, GrantRecord, GrantState, WithSlot};

const AFTER: &str = "\
With --token and --at it answers whether that token was valid at that time.

Example:
  leasehold grants --resource payments/invoice/42
  leasehold grants --token 34 --at 2026-01-31T10:00:00.000Z";

pub(crate) fn command() -> Command {
    Command::new("grants")
        .about("List grants: live ones, then ended ones, each newest first")
        .after_help(AFTER)
        .arg(args::option("resource", "RESOURCE", "Of this lock"))
        .arg(args::option("token", "TOKEN", "With this token").value_parser(value_parser!(u64)))
        .arg(args::option("client-id", "LABEL", "Of this client"))
        .arg(args::option("at", "TIME", "Valid at this time, like 2026-01-31T10:00:00.000Z"))
        .arg(args::option("from", "TIME", "Valid at this time or later").conflicts_with("at"))
        .arg(args::option("to", "TIME", "Valid at this time or earlier").conflicts_with("at"))
        .arg(args::option(
            "how",
            "END",
            "Ended so: released, expired, forced, revoked, passed_on or restored",
        ))
        .args(pages::flags())
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let token = given.get_one::<u64>("token").map(u64::to_string);
    let query = [
        ("resource", args::text(given, "resource")),
        ("token", token.as_deref()),
        ("client_id", args::text(given, "client-id")),
        ("at", args::text(given, "at")),
        ("from", args::text(given, "from")),
        ("to", args::text(given, "to")),
        ("how", args::text(given, "how")),
    ];
    let empty = "No such grant is on record: there was none, or it is not remembered any more.";
    pages::show::<WithSlot<GrantRecord<'static>>>(
        service,
        given,
        "/v1/grants",
        &query,
        empty,
        table,
    )
    .await
}

fn table(grants: &[WithSlot<GrantRecord<'static>>]) -> Table {
    let table = Table::of(grants)
        .column("TOKEN", |one| one.token)
        .column("LOCK", |one| &one.resource)
        .column("CLIENT", |one| &one.client_id)
        .column("MODE", |one| holder::slot_or_mode(one, one.mode))
        .column("GRANTED", |one| when::both(one.granted_at))
        .column("STATE", |one| state(&one.inner))
        .column("WAITED", |one| human(one.granted_at.0.saturating_sub(one.asked_at.0)))
        .column("PRINCIPAL", |one| &one.principal)
        .optional("FROM", |one| one.address.as_deref())
        .optional("RENEWED", |one| one.renewed_at.map(when::ago))
        .column("POLICIES", |one| holder::verdicts(&one.policies))
        .column("NOTE", |one| {
            holder::note(ended_by(one).as_deref(), &[&one.metadata, &one.lease_metadata])
        })
        .optional("VALID THEN", |one| one.valid.map(|valid| if valid { "yes" } else { "no" }))
        .table();
    // Only a question about a time has an answer there.
    if grants.iter().any(|one| one.valid.is_some()) { table } else { table.without("VALID THEN") }
}

fn ended_by(grant: &GrantRecord<'_>) -> Option<String> {
    let by = grant.ended_by.as_ref()?;
    Some(format!("{} by {} from {}: {}", how(grant.how?), by.principal, by.source, by.reason))
}

fn state(grant: &GrantRecord<'_>) -> String {
    if grant.state == GrantState::Live {
        return match grant.expires_in_ms {
            Some(left) => format!("live, ends in {}", human(left)),
            None => "live".to_owned(),
        };
    }
    let how = grant.how.map(how).unwrap_or("ended");
    let after = grant.ended_at.map(|ended| ended.0.saturating_sub(grant.granted_at.0));
    match after {
        Some(after) => format!("{how} after {}", human(after)),
        None => how.to_owned(),
    }
}

fn how(how: EndedHow) -> &'static str {
    match how {
        EndedHow::Released => "released",
        EndedHow::Expired => "expired",
        EndedHow::Forced => "forced",
        EndedHow::Revoked => "revoked",
        EndedHow::PassedOn => "passed on",
        EndedHow::Restored => "restored",
        EndedHow::Cancelled => "cancelled",
    }
}
