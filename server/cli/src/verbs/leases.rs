//! `leasehold leases`: opens, renews, ends and lists leases.
//!
//! A lease has a TTL, and any number of locks can be attached to it. One keep-alive renews them
//! all, and they all end with the lease.

use crate::duration::{duration, human};
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use leasehold_wire::api::{
    DrainingGrant, EndedGrant, HexId, KeepAlive, KeptAlive, Lease, Metadata, OpenLease,
};
use std::time::Duration;

const AFTER: &str = "\
Example:
  leasehold leases open --ttl 1m --output json | jq -r .lease_id";

/// Manage leases, which let many locks share one TTL
#[derive(Debug, clap::Subcommand)]
#[command(after_help = AFTER)]
pub(crate) enum Action {
    List(List),
    Open(Open),
    /// Show a lease and its locks
    Show {
        /// The lease ID that `leases open` printed
        #[arg(value_parser = parse_id)]
        lease_id: HexId,
    },
    /// Renew a lease and all its locks
    KeepAlive {
        /// The lease ID that `leases open` printed
        #[arg(value_parser = parse_id)]
        lease_id: HexId,
    },
    /// End a lease, which releases its locks and cancels its waits
    End {
        /// The lease ID that `leases open` printed
        #[arg(value_parser = parse_id)]
        lease_id: HexId,
        /// Fail unless the lease belongs to this client
        #[arg(long, value_name = "LABEL")]
        client_id: Option<String>,
    },
}

/// List the open leases
#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Show only the leases of this client
    #[arg(long, value_name = "LABEL")]
    client_id: Option<String>,
    #[command(flatten)]
    paging: pages::Paging,
}

/// Open a lease
#[derive(Debug, clap::Args)]
pub(crate) struct Open {
    /// The time to live: the lease expires this long after its last keep-alive
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    ttl: Duration,
    #[arg(long, value_name = "LABEL")]
    #[arg(help = "The client that owns the lease [default: USER@HOST]")]
    client_id: Option<String>,
    #[command(flatten)]
    metadata: args::Metadata,
}

impl Action {
    pub(super) fn client_id(&self) -> Option<&str> {
        match self {
            Self::List(given) => given.client_id.as_deref(),
            Self::Open(given) => given.client_id.as_deref(),
            Self::End { client_id, .. } => client_id.as_deref(),
            Self::Show { .. } | Self::KeepAlive { .. } => None,
        }
    }
}

fn parse_id(text: &str) -> Result<HexId, &'static str> {
    HexId::parse(text).ok_or("a lease id must have 32 hexadecimal digits")
}

pub(crate) async fn run(action: &Action, service: &Service) -> Result<(), Failure> {
    match action {
        Action::List(given) => list(given, service).await,
        Action::Open(given) => open(given, service).await,
        Action::Show { lease_id } => show(*lease_id, service).await,
        Action::KeepAlive { lease_id } => keep_alive(*lease_id, service).await,
        Action::End { lease_id, client_id } => end(*lease_id, client_id.as_deref(), service).await,
    }
}

async fn list(given: &List, service: &Service) -> Result<(), Failure> {
    let query = [("client_id", given.client_id.as_deref())];
    let empty = "No lease is open.";
    pages::show::<Lease<'static>>(service, &given.paging, "/v1/leases", &query, empty, table).await
}

async fn open(given: &Open, service: &Service) -> Result<(), Failure> {
    let pairs: Vec<_> =
        given.metadata.pairs.iter().map(|(name, value)| (name.into(), value.into())).collect();
    let request = OpenLease {
        client_id: service.client.client_id().into(),
        ttl_ms: args::ms(given.ttl),
        metadata: (!pairs.is_empty()).then_some(Metadata(pairs)),
    };
    let opened = service.client.open_lease_raw(&request).await?;
    service.output.show(&opened.value, |_| {
        format!("{}  valid for {}", opened.lease_id, human(args::ms(opened.remaining())))
    })
}

async fn keep_alive(id: HexId, service: &Service) -> Result<(), Failure> {
    let path = format!("/v1/leases/{id}/keep-alive");
    let answer = service.post::<KeptAlive<'static>>(&path, &KeepAlive::default()).await?;
    service.show(&answer, |kept| {
        let valid = kept.valid_for_ms.map(|ms| human(answer.remaining_ms(ms))).unwrap_or_default();
        let losses = losses(&kept.ended_grants, &kept.draining_grants);
        let known = kept.tokens.as_deref().map(known_tokens).unwrap_or_default();
        format!("valid for {valid}{losses}{known}")
    })
}

/// A line that lists the tokens of all grants on the lease. The service sends them after an
/// election, so that the client can see whether one of its grants is missing.
fn known_tokens(tokens: &[u64]) -> String {
    format!("\nafter a recent election, the lease holds only the tokens {tokens:?}")
}

/// A line for each grant of a lease that a renewal did not extend: it has ended, or it is draining,
/// which means that an operator has asked for its release.
pub(crate) fn losses(ended: &[EndedGrant<'_>], draining: &[DrainingGrant<'_>]) -> String {
    let ended = ended.iter().map(|one| {
        format!(
            "\n{}: token {} has ended: {} at {}",
            escape(&one.resource),
            one.token,
            escape(&one.how),
            one.ended_at
        )
    });
    let draining = draining.iter().map(|one| {
        format!(
            "\n{}: token {} is draining, valid for {}",
            escape(&one.resource),
            one.token,
            human(one.valid_for_ms)
        )
    });
    ended.chain(draining).collect()
}

/// Ends a lease. The service requires the client id of the lease's owner, so without `--client-id`
/// this looks it up first. That bypasses no protection, because knowing the lease id is what gives
/// access to a lease, and the client id is only a label.
async fn end(id: HexId, client_id: Option<&str>, service: &Service) -> Result<(), Failure> {
    let ended = match client_id {
        Some(_) => service.client.end_lease(id).await?,
        None => {
            let lease = service.client.lease_status(id).await?;
            let owner = lease.client_id.clone().into_owned();
            service.client.with_client_id(&owner).end_lease(id).await?
        }
    };
    service.output.show(&ended.value, |_| "ended")
}

async fn show(id: HexId, service: &Service) -> Result<(), Failure> {
    let lease = service.get::<Lease<'static>>(&format!("/v1/leases/{id}"), &[]).await?;
    service.show(&lease, render)
}

fn render(lease: &Lease<'_>) -> String {
    let table = Table::of(lease.grants.iter().flatten())
        .column("LOCK", |one| &one.resource)
        .column("TOKEN", |one| one.token)
        .column("MODE", |one| holder::mode(one.mode))
        .column("SINCE", |one| when::both(one.granted_at))
        .table();
    let summary = self::table(std::slice::from_ref(lease));
    let waits: String = lease
        .waiting_for
        .iter()
        .flatten()
        .map(|name| format!("\nIt waits for {}.", escape(name)))
        .collect();
    if table.is_empty() {
        format!("{summary}\n\nIt holds nothing.{waits}")
    } else {
        format!("{summary}\n\n{table}{waits}")
    }
}

fn table(leases: &[Lease<'_>]) -> Table {
    Table::of(leases)
        .column("LEASE", |one| one.lease_id)
        .column("CLIENT", |one| holder::label(&one.client_id, one.principal.as_deref()))
        .column("TTL", |one| human(one.ttl_ms))
        .column("OPENED", |one| when::ago(one.opened_at))
        .column("ENDS IN", |one| human(one.earliest_end_in_ms))
        .column("AT MOST", |one| human(one.latest_end_in_ms))
        .column("HOLDS", |one| one.grants_total)
        .column("WAITS FOR", |one| one.waiting_total)
        .optional("FROM", |one| one.address.as_deref())
        .optional("RENEWED", |one| one.renewed_at.map(when::ago))
        .column("NOTE", |one| holder::note(one.single.then_some("for one grant"), &[&one.metadata]))
        .table()
}
