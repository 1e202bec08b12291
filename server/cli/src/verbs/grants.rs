//! `leasehold grants`: searches the history of grants. A *grant* is one client's hold on a lock, so
//! the history tells who holds or held which lock, and how each hold ended.

use crate::duration::human;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{holder, pages, when};
use leasehold_wire::api::{EndedHow, GrantRecord, GrantState};

const AFTER: &str = "\
Current grants come before ended ones. Use --token with --at to check whether a token was valid
at that time.

Example:
  leasehold grants --resource payments/invoice/42
  leasehold grants --token 34 --at 2026-01-31T10:00:00.000Z";

/// List who holds or held which lock, newest first
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Show only grants of this lock
    #[arg(long, value_name = "RESOURCE")]
    resource: Option<String>,
    /// Show only grants of locks whose names start with this prefix
    #[arg(long, value_name = "TEXT", conflicts_with = "token")]
    prefix: Option<String>,
    /// Show only the grant with this fencing token
    #[arg(long, value_name = "TOKEN")]
    token: Option<u64>,
    /// Show only grants to this client
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
    /// Show grants that were valid at this time, such as 13:54, '10 min ago' or 2026-01-31T10:00:00Z
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Show grants that were valid at this time or later
    #[arg(long, value_name = "TIME", conflicts_with = "at")]
    from: Option<String>,
    /// Show grants that were valid at this time or earlier
    #[arg(long, value_name = "TIME", conflicts_with = "at")]
    to: Option<String>,
    /// Show only grants that ended in this way: released, expired, forced, revoked, passed_on
    /// or restored
    #[arg(long, value_name = "END")]
    how: Option<String>,
    #[command(flatten)]
    paging: pages::Paging,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let token = given.token.as_ref().map(u64::to_string);
    let at = super::instant::at(given.at.as_deref())?;
    let [from, to] = super::instant::period(given.from.as_deref(), given.to.as_deref())?;
    let query = [
        ("resource", given.resource.as_deref()),
        ("prefix", given.prefix.as_deref()),
        ("token", token.as_deref()),
        ("client_id", given.client_id.as_deref()),
        ("at", at.as_deref()),
        ("from", from.as_deref()),
        ("to", to.as_deref()),
        ("how", given.how.as_deref()),
    ];
    let empty = "No such grant is on record: it never existed, or is no longer in the history. \
                 `leasehold retention show` says what is kept.";
    pages::show(service, &given.paging, "/v1/grants", &query, empty, table).await
}

fn table(grants: &[GrantRecord<'static>]) -> Table {
    let table = Table::of(grants)
        .column("TOKEN", |one| one.token)
        .column("LOCK", |one| &one.resource)
        .column("CLIENT", |one| &one.client_id)
        .column("MODE", |one| holder::slot_or_mode(one.slot, one.permits, one.mode))
        .column("GRANTED", |one| when::both(one.granted_at))
        .column("STATE", |one| state(one))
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
    // The service says whether a grant was valid only if the query asks about a point in time.
    if grants.iter().any(|one| one.valid.is_some()) { table } else { table.without("VALID THEN") }
}

/// Says who has ended a grant and why, if the history records that.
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
    let how = grant.how.map_or_else(|| "ended".to_owned(), how);
    let after = grant.ended_at.map(|ended| ended.0.saturating_sub(grant.granted_at.0));
    let after = after.map(|after| format!(" after {}", human(after)));
    let outcome = grant.outcome.map(|it| format!(", {}", it.describe(grant.exit_code)));
    how + &after.unwrap_or_default() + &outcome.unwrap_or_default()
}

fn how(how: EndedHow) -> String {
    how.as_str().replace('_', " ")
}
