//! Checks that all the servers that a command was given belong to one cluster.
//!
//! Two clusters grant the same locks independently, so clients that know servers of both have no
//! mutual exclusion. A command normally talks only to the first server that answers, and would
//! report that all is well. So `health`, `attention` and `cluster status` ask each server
//! separately, and compare the answers.

use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use clap::ArgMatches;
use leasehold_wire::api::{Cluster, ClusterNode, Concern, Health, Severity};
use std::time::Duration;
use tokio::task::JoinSet;

/// The timeout for each server. It must exceed 1 s, because a node waits that long for the status
/// of a member that does not answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// What one server says of itself.
struct Seen {
    url: String,
    cluster_id: String,
    /// The server's view of its cluster. `None` if that could not be read, for example because the
    /// caller lacks the permission.
    status: Option<Cluster<'static>>,
}

/// A server that this client cannot reach, or whose certificate it does not trust. The cluster
/// itself may still report that server as healthy.
#[derive(serde::Serialize)]
pub(super) struct Unchecked {
    url: String,
    cause: String,
}

impl Unchecked {
    /// This server as an item of `leasehold attention`.
    pub(super) fn concern(&self) -> Concern<'static> {
        let message = format!("{} could not be checked: {}", self.url, self.cause);
        // The numbers are the measured value and its threshold: one such server, of none allowed.
        Concern::new(Severity::Warning, "server_unchecked", message, 1, 0)
    }
}

/// Fails if two servers belong to different clusters. Otherwise returns the servers that did not
/// answer. Those are left out of the comparison, and so are servers that have no cluster yet.
pub(super) async fn check(
    flags: &ArgMatches,
    service: &Service,
) -> Result<Vec<Unchecked>, Failure> {
    let urls = service.client.server_urls();
    if urls.len() < 2 {
        return Ok(Vec::new());
    }
    let mut asking = JoinSet::new();
    for url in urls {
        let one = Service::at(vec![url.clone()], flags, None, ANSWERED_WITHIN)?;
        asking.spawn(ask(url.clone(), one));
    }
    let mut seen: Vec<Seen> = Vec::new();
    let mut unchecked = Vec::new();
    for answer in asking.join_all().await {
        match answer {
            Ok(server) => seen.extend(server),
            Err(server) => unchecked.push(server),
        }
    }
    seen.sort_by(|a, b| a.url.cmp(&b.url));
    if !seen.iter().any(|a| seen.iter().any(|b| are_apart(a, b))) {
        return Ok(unchecked);
    }
    let each: Vec<String> = seen.iter().map(describe).collect();
    let have_one_id = seen.iter().all(|it| it.cluster_id == seen[0].cluster_id);
    let cause =
        if have_one_id { " The id is the same, so one is a copy of the other." } else { "" };
    Err(Failure::DifferentClusters(format!(
        "these servers belong to different clusters, which grant the same locks to different \
         clients: {}.{cause} Give clients the servers of one cluster only: that whose `leasehold \
         grants` shows their latest grants. A backup is restored on one \
         node, and the others join it with empty data directories",
        each.join(", ")
    )))
}

/// Asks one server for its cluster. If the status cannot be read, falls back on `/livez`, which
/// gives the cluster's id without a credential. Returns `None` for a server that has no cluster
/// yet.
async fn ask(url: String, service: Service) -> Result<Option<Seen>, Unchecked> {
    let client = service.client.with_budget(ANSWERED_WITHIN).failing_fast(Duration::ZERO);
    if let Ok(status) = client.get::<Cluster<'static>>("/v1/cluster", &[]).await {
        let cluster_id = status.value.cluster_id.as_deref().map(str::to_owned);
        let status = Some(status.value);
        return Ok(cluster_id.map(|cluster_id| Seen { url, cluster_id, status }));
    }
    let cluster_id = match client.get::<Health>("/livez", &[]).await {
        Ok(health) => health.value.cluster_id,
        Err(error) => return Err(Unchecked { url, cause: error.to_string() }),
    };
    Ok(cluster_id.map(|cluster_id| Seen { url, cluster_id, status: None }))
}

/// Whether two servers belong to different clusters. Equal ids do not rule that out: a cluster that
/// was started from copies of another's data has the same id, but its own leader and addresses.
fn are_apart(a: &Seen, b: &Seen) -> bool {
    let are_copies = match (&a.status, &b.status) {
        (Some(a), Some(b)) => is_led_without(a, b) && is_led_without(b, a),
        _ => false,
    };
    a.cluster_id != b.cluster_id || are_copies
}

/// Whether `cluster` has a leader, and has no member at the address of the node that reported
/// `other`.
fn is_led_without(cluster: &Cluster<'_>, other: &Cluster<'_>) -> bool {
    let Some(outsider) = other.nodes.iter().find(|it| it.id == other.this_node) else {
        return false;
    };
    cluster.leader.is_some() && !cluster.nodes.iter().any(|it| address(it) == address(outsider))
}

/// The address that identifies a node: its peer address, or for a standalone node, which has none,
/// its HTTP address.
fn address<'a>(node: &'a ClusterNode<'_>) -> &'a str {
    if node.peer_addr.is_empty() { &node.http_addr } else { &node.peer_addr }
}

fn describe(seen: &Seen) -> String {
    let id = escape(&seen.cluster_id);
    let leader = seen.status.as_ref().and_then(|status| {
        let leader = status.nodes.iter().find(|node| Some(node.id) == status.leader)?;
        Some(format!(" with its leader at {}", escape(&leader.http_addr)))
    });
    format!("{} is in cluster {id}{}", seen.url, leader.unwrap_or_default())
}
