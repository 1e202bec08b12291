//! `leasehold health`: the probes, for machines without curl.

use crate::args;
use crate::failure::Failure;
use crate::service::Service;
use clap::{ArgMatches, Command};
use leasehold_wire::Health;

const AFTER: &str = "\
It needs no credential. Of a node with --ops-listen, give that address as the server. Of several
servers, one that is ready is enough.

Example:
  leasehold health --wait 1m";

pub(crate) fn command() -> Command {
    Command::new("health")
        .about("Exit with 0 if a node is ready, or say what it waits for")
        .after_help(AFTER)
        .arg(args::switch("live", "Ask only whether its process works"))
        .arg(args::wait().default_value("2s").help("How long to keep asking"))
}

pub(crate) async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let (path, word) =
        if given.get_flag("live") { ("/livez", "live") } else { ("/readyz", "ready") };
    let budget = args::value::<std::time::Duration>(given, "wait").max(crate::service::FAIL_FAST);
    let health = service.client.with_budget(budget).get::<Health>(path, &[]).await?;
    service.output.show(&health.value, |_| word)
}
