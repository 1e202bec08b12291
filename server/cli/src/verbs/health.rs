//! `leasehold health`: calls a node's readiness or liveness probe, for machines and containers that
//! have no curl.

use crate::duration::duration;
use crate::failure::Failure;
use crate::notice;
use crate::service::{ATTEMPT_MAX, FAIL_FAST, Service};
use leasehold_wire::api::{Code, Health};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const AFTER: &str = "\
No credential is needed. If the node has --ops-listen, pass that address as --server. If no server
is given, LEASEHOLD_OPS_LISTEN or LEASEHOLD_LISTEN is used when set. With several servers, the check
passes if any is ready, and prints a warning for each one that is not. It fails if they belong to
different clusters.

A node that loses its quorum still counts as ready for 30 s, so that an election does not take it
out of service. `leasehold attention` reports a missing leader sooner.

Example:
  leasehold health --wait 1m";

/// Check whether a node is ready; if not, print why and fail
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// Check liveness instead of readiness
    #[arg(long)]
    live: bool,
    /// The maximum time to keep retrying
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    pub(super) wait: Duration,
}

/// Succeeds if any server passes the probe, and warns of each one that does not. `flags` has the
/// connection settings, from which a separate client is built for each server.
pub(crate) async fn run(
    given: &Args,
    flags: &clap::ArgMatches,
    service: &Service,
) -> Result<(), Failure> {
    let (path, word) = if given.live { ("/livez", "live") } else { ("/readyz", "ready") };
    // Even with `--wait 0s`, the probe needs some time to get its answer.
    let budget = given.wait.max(FAIL_FAST);
    let asked = service.client.with_budget(budget).get::<Health>(path, &[]).await;
    let health = asked.inspect_err(|error| {
        if error.code() == Some(Code::NotFound) {
            notice::warning("if the node has --ops-listen, pass that address as --server");
        }
    })?;
    let servers = service.client.server_urls();
    if servers.len() > 1 {
        for url in servers {
            let one = Service::at(vec![url.clone()], flags, None, ATTEMPT_MAX)?;
            if let Err(error) = one.client.with_budget(FAIL_FAST).get::<Health>(path, &[]).await {
                notice::warning(&format!("{url} is not {word}: {error}"));
            }
        }
    }
    // This fails if the servers belong to different clusters.
    super::same_cluster::check(flags, service).await?;
    service.output.show(&health.value, |_| word)
}

/// The URL of the probes of a node that was started with this process's environment. With it, a
/// health check inside the node's container needs no `--server`.
pub(crate) fn local_node() -> Option<String> {
    let variables = ["LEASEHOLD_OPS_LISTEN", "LEASEHOLD_LISTEN"];
    variables.into_iter().find_map(|name| probe_url(&std::env::var(name).ok()?))
}

/// The URL for the first address in `listen`, with a wildcard address replaced by loopback. It is
/// always `http://`, because a node answers probes without TLS even if it has a certificate.
fn probe_url(listen: &str) -> Option<String> {
    let mut address: SocketAddr = listen.split(',').next()?.trim().parse().ok()?;
    if address.ip().is_unspecified() {
        match &mut address {
            SocketAddr::V4(address) => address.set_ip(Ipv4Addr::LOCALHOST),
            SocketAddr::V6(address) => address.set_ip(Ipv6Addr::LOCALHOST),
        }
    }
    Some(format!("http://{address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_probed_on_loopback() {
        assert_eq!(probe_url("0.0.0.0:80").as_deref(), Some("http://127.0.0.1:80"));
        assert_eq!(probe_url("[::]:80").as_deref(), Some("http://[::1]:80"));
        assert_eq!(probe_url("127.0.0.2:80 , [::]:81").as_deref(), Some("http://127.0.0.2:80"));
        assert_eq!(probe_url(""), None);
    }
}
