//! `leasehold leases`: leases that can hold many grants.

use crate::duration::human;
use crate::failure::Failure;
use crate::output::escape;
use crate::service::Service;
use crate::table::Table;
use crate::{args, holder, pages, when};
use clap::{ArgMatches, Command};
use leasehold_wire::{
    DrainingGrant, EndedGrant, HexId, KeepAlive, KeptAlive, LeaseWithPrincipal, Metadata, OpenLease,
};
use std::time::Duration;

const AFTER: &str = "\
Example:
  leasehold leases open --ttl 1m --output json | jq -r .lease_id";

pub(crate) fn command() -> Command {
    let id = || {
        args::positional("lease", "LEASE_ID", "The id that `open` printed").value_parser(
            |text: &str| HexId::parse(text).ok_or("a lease id has 32 hexadecimal digits"),
        )
    };
    let sub = |name, about| Command::new(name).about(about);
    args::group("leases", "Open, keep, show and end leases that hold many grants")
        .after_help(AFTER)
        .subcommand(
            sub("list", "List the leases that are open")
                .arg(args::option("client-id", "LABEL", "Of this client"))
                .args(pages::flags()),
        )
        .subcommand(
            sub("open", "Open a lease")
                .arg(
                    args::ttl()
                        .default_value("10s")
                        .help("It ends this long after it was kept alive"),
                )
                .arg(args::client_id().help("The label of its client [default: USER@HOST]"))
                .arg(args::metadata()),
        )
        .subcommand(sub("show", "Show one lease").arg(id()))
        .subcommand(sub("keep-alive", "Renew a lease and everything on it").arg(id()))
        .subcommand(
            sub("end", "End a lease with all its grants and waits")
                .arg(id())
                .arg(args::client_id().help("The label of its client; compared if it is given")),
        )
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    match given.subcommand() {
        Some(("list", given)) => list(given, service).await,
        Some(("open", given)) => open(given, service).await,
        Some((name, given)) => {
            let id = given.get_one::<HexId>("lease").copied().unwrap_or(HexId(0));
            match name {
                "keep-alive" => keep_alive(id, service).await,
                "end" => end(id, given, service).await,
                _ => show(id, service).await,
            }
        }
        None => Err(Failure::Usage("list, open, show, keep-alive or end?".to_owned())),
    }
}

async fn list(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let query = [("client_id", args::text(given, "client-id"))];
    let empty = "No lease is open.";
    pages::show::<LeaseWithPrincipal<'static>>(service, given, "/v1/leases", &query, empty, table)
        .await
}

async fn open(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let ttl = args::value::<Duration>(given, "ttl");
    let pairs: Vec<_> =
        args::pairs(given).map(|(name, value)| (name.into(), value.into())).collect();
    let request = OpenLease {
        client_id: service.client.client_id().into(),
        ttl_ms: args::ms(ttl),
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
        format!("valid for {valid}{}", losses(&kept.ended_grants, &kept.draining_grants))
    })
}

/// A line for each grant of a lease that its renewal did not keep.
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

/// The service checks the client label. The lease id is the secret, so the label may be looked up.
async fn end(id: HexId, given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let ended = match args::text(given, "client-id") {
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
    let lease =
        service.get::<LeaseWithPrincipal<'static>>(&format!("/v1/leases/{id}"), &[]).await?;
    service.show(&lease, render)
}

fn render(lease: &LeaseWithPrincipal<'_>) -> String {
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

fn table(leases: &[LeaseWithPrincipal<'_>]) -> Table {
    Table::of(leases)
        .column("LEASE", |one| one.lease_id)
        .column("CLIENT", |one| holder::label(&one.client_id, one.principal.as_ref()))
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
