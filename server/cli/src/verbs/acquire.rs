//! `leasehold acquire`: asks for a lock and leaves its renewal and release to the caller.

use crate::duration::{duration, human};
use crate::failure::Failure;
use crate::service::Service;
use crate::{args, holder, nesting, notice, output, waiting, when};
use clap::{ArgAction, ArgMatches, Command};
use leasehold_wire::{Grant, WithSlot};
use std::time::Duration;

const AFTER: &str = "\
Prints the token and how long the lock is still valid, by the clock of this machine. In JSON,
valid_for_ms counts from the sending of the request, so it includes the wait in line.
Nothing renews it: see `renew`, or `exec`, which does all of that.

A wait may have any length. With --lease, keep the lease alive meanwhile.

Examples:
  leasehold acquire payments/invoice/42 --ttl 30s --wait 5s --output json
  leasehold acquire payments/ledger --wait 5s --holding payments/invoice/42=34";

pub(crate) fn command() -> Command {
    Command::new("acquire")
        .about("Ask for a lock")
        .after_help(AFTER)
        .arg(args::resource())
        .arg(
            args::ttl()
                .default_value("10s")
                .conflicts_with("lease")
                .help("The lock ends this long after the last renewal"),
        )
        .arg(args::option("lease", "ID", "Put it on this lease, opened before, and its TTL"))
        .arg(args::wait().default_value("0s").help("How long to stand in line; 0s tries once"))
        .arg(args::mode())
        .arg(args::permits())
        .arg(args::client_id().help("The label of the holder [default: USER@HOST]"))
        .arg(args::option(
            "request-id",
            "ID",
            "Makes a repeat find the same grant [default: a random one]",
        ))
        .arg(args::metadata())
        .arg(
            args::option(
                "claim",
                "TIME",
                "The lock passes on unless a renewal or release comes within this time",
            )
            .value_parser(duration),
        )
        .arg(
            args::switch(
                "keep-place",
                "Keep the place in line for a while after the wait, for a repeat",
            )
            .requires("request-id"),
        )
        .arg(
            args::switch(
                "shed-early",
                "Fail at once if recent holds say that a wait of up to 25s is too short",
            )
            .conflicts_with("keep-place"),
        )
        .arg(
            args::option(
                "holding",
                "RESOURCE=TOKEN",
                "A lock that you hold, for deadlock detection; may be given several times",
            )
            .action(ArgAction::Append)
            .value_parser(held),
        )
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let resource = args::text(given, "resource").unwrap_or_default();
    let wait: Duration = args::value(given, "wait");
    let mode = args::mode_of(given).map_err(Failure::Usage)?;
    let outers = nesting::check(&service.client, &[resource.to_owned()], mode).await?;
    // Inside `exec` the caller keeps its label, which owns its leases and request ids. It takes the
    // label of `exec` only if `--holding` names that lock.
    let outer = holding(given).find_map(|(name, token)| nesting::label_of(&outers, name, *token));
    let client = &match outer.filter(|_| args::text(given, "client-id").is_none()) {
        Some(label) => service.client.with_client_id(&label),
        None => service.client.clone(),
    };
    let mut request = client.acquire(resource).wait(wait).mode(mode);
    request = match args::text(given, "lease") {
        Some(lease) => request.lease_id(lease),
        None => request.ttl(args::value(given, "ttl")),
    };
    if given.get_flag("keep-place") {
        if wait.is_zero() {
            notice::warning("--keep-place has no effect without a wait: add --wait TIME");
        }
        request = request.keep_place();
    }
    if given.get_flag("shed-early") {
        if wait.is_zero() || wait > Duration::from_secs(25) {
            notice::warning("--shed-early has an effect only with a --wait of up to 25s");
        }
        request = request.shed_early();
    }
    if let Some(id) = args::text(given, "request-id") {
        request = request.request_id(id);
    }
    if let Some(&permits) = given.get_one::<u16>("permits") {
        request = request.permits(permits);
    }
    if let Some(&claim) = given.get_one("claim") {
        request = request.claim(claim);
    }
    for (name, value) in args::pairs(given) {
        request = request.metadata(name, value);
    }
    for (resource, token) in holding(given).chain(&nesting::holding(outers, client.client_id())) {
        request = request.holding_token(resource, *token);
    }
    let line = async { Some(waiting::for_lock(client, resource, wait).await) };
    let granted = waiting::announce(request.grant_with_slot(), line).await?;
    service.output.show(&granted.value, |grant| render(grant, granted.remaining()))
}

fn holding(given: &ArgMatches) -> impl Iterator<Item = &(String, u64)> {
    given.get_many("holding").into_iter().flatten()
}

fn render(grant: &WithSlot<Grant<'_>>, remaining: Duration) -> String {
    let mode = holder::slot_or_mode(grant, grant.mode);
    let policies = match &*grant.policies {
        [] => String::new(),
        all => format!("; TTL {}, policies: {}", human(grant.ttl_ms), holder::verdicts(all)),
    };
    format!(
        "{}: token {}, {mode}, valid for {}, granted {} to {}{policies}",
        output::escape(&grant.resource),
        grant.token,
        human(args::ms(remaining)),
        when::ago(grant.granted_at),
        output::escape(&grant.client_id),
    )
}

/// Splits at the last `=`, because a resource name may contain one.
fn held(text: &str) -> Result<(String, u64), String> {
    let (resource, token) = text.rsplit_once('=').ok_or("write RESOURCE=TOKEN")?;
    let token = token.parse().map_err(|_| "the token is a number: write RESOURCE=TOKEN")?;
    Ok((resource.to_owned(), token))
}
