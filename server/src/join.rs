//! Implements `--join`, which lists the addresses of a running cluster.
//!
//! An *empty* node, which has no data yet, calls `POST /v1/cluster/add` at those addresses until
//! the cluster adds it. An address is the URL of a member's API, or a member's *peer address*, at
//! which the other nodes connect to it. There the cluster key, the secret that all nodes share,
//! serves as the credential. A lost response does not matter, because the node has joined as soon
//! as the leader sends it the Raft log.
//!
//! A node that has data does not ask to be added. It only asks which cluster answers at those URLs
//! (`ask_for_cluster`), so that it notices a second cluster that serves the same clients.

use crate::settings::Settings;
use leasehold_client::Client;
use leasehold_client::api::Error;
use leasehold_core::ClusterId;
use leasehold_node::{Node, NodeAtUrl};
use leasehold_wire::api::{AddNode, Cluster, Health, NodeChanged, Problem};
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::Duration;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

/// The first and the longest pause between attempts. The pause doubles after each attempt.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
/// The timeout of a request to a member's API. It covers the leader's handshake with this node, and
/// a commit.
const REQUEST_BUDGET: Duration = Duration::from_secs(10);

/// A log subscriber that discards everything. It silences the client library's own messages.
static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));

/// The reasons of refusals that no retry can overcome: this node's id belongs to another member, or
/// to a removed one.
const PERMANENT: [&str; 2] = ["id_taken", "id_retired"];

/// Asks to be added to the cluster, and retries for as long as the node is empty. It returns only
/// after a permanent refusal. The caller drops the future once the node is a member.
pub(crate) async fn ask(settings: &Settings, node: &Node) -> Error {
    let Some(peers) = settings.node.peers.as_ref().filter(|_| !settings.node.join.is_empty())
    else {
        return std::future::pending().await;
    };
    let add = AddNode {
        id: node.id(),
        peer_addr: peers.advertise.as_str().into(),
        reason: Some("the node asked for it".into()),
    };
    let (mut pause, longest) = PAUSES;
    let mut last_logged = String::new();
    while node.is_empty() {
        if let Err(cause) = ask_once(settings, &add).await {
            let reason = cause.problem().and_then(|problem| problem.reason.as_deref());
            if reason.is_some_and(|reason| PERMANENT.contains(&reason)) {
                return cause;
            }
            let why = explain(&cause, reason);
            if why != last_logged {
                tracing::warn!(%why, "this node has not joined a cluster yet; retrying");
            }
            last_logged = why;
        }
        tokio::time::sleep(pause).await;
        pause = longest.min(pause * 2);
    }
    std::future::pending().await
}

/// Describes a failed attempt for the log. Where the client library's message would recommend flags
/// that `serve` does not have, this gives advice for a node instead.
fn explain(cause: &Error, reason: Option<&str>) -> String {
    let text = cause.to_string();
    let obstacle = match reason {
        Some("missing" | "tls") => "the member requires authentication",
        _ if text.contains("--server-ca") => "this machine does not trust the member's CA",
        _ => return text,
    };
    format!(
        "{obstacle}: set --join to that member's peer address, and give this node the cluster's \
         --cluster-key-file"
    )
}

/// Tries the peer addresses in turn, and then the URLs. It stops at the first success, and at a
/// peer's refusal other than a 503.
async fn ask_once(settings: &Settings, add: &AddNode<'_>) -> Result<(), Error> {
    let (urls, peers): (Vec<_>, Vec<_>) =
        settings.node.join.iter().partition(|item| item.contains("://"));
    let mut asked = Ok(());
    // The list may include this node's own address. Skip it, or this node's refusal could replace
    // the more useful error from another address.
    for address in peers.into_iter().filter(|address| **address != add.peer_addr) {
        let body = serde_json::to_vec(add).unwrap_or_default().into();
        asked = match leasehold_node::ask_to_join(address, &settings.node.keys, body).await {
            Ok(answer) if serde_json::from_slice::<NodeChanged>(&answer).is_ok() => return Ok(()),
            Ok(answer) => Err(serde_json::from_slice::<Problem<'static>>(&answer).map_or_else(
                |error| Error::Transport { detail: format!("{address}: {error}") },
                Error::from,
            )),
            Err(error) => Err(Error::Transport { detail: format!("{address}: {error}") }),
        };
        if asked.as_ref().is_err_and(|error| error.problem().is_some_and(|it| it.status != 503)) {
            return asked;
        }
    }
    if urls.is_empty() {
        return asked;
    }
    let client = Client::builder().servers(urls).budget(REQUEST_BUDGET).build()?;
    // The client's log is silenced, because `ask` logs the failure with advice that fits a node.
    client.add_node(add).with_subscriber(SILENT.clone()).await?;
    Ok(())
}

/// Describes the node at `url` if it belongs to another cluster than `own`. Returns `None` if it
/// belongs to the same cluster, or if that cannot be found out.
pub(crate) fn ask_for_cluster(
    url: String,
    own: ClusterId,
) -> Pin<Box<dyn Future<Output = Option<NodeAtUrl>> + Send>> {
    let asking = async move {
        // The client need not retry, because the caller repeats this check and has its own timeout.
        let client = Client::builder().servers([url]).build().ok()?.failing_fast(Duration::ZERO);
        // Ask `/livez` first, which needs no credential. A member of our own cluster would log a
        // denial for each unauthenticated call of `/v1/cluster`.
        let health = client.get::<Health>("/livez", &[]).await.ok()?;
        let cluster = health.value.cluster_id.as_deref().and_then(parse_id);
        if cluster == Some(own) {
            return None;
        }
        let node = match client.get::<Cluster<'static>>("/v1/cluster", &[]).await {
            Ok(status) => node_in(&status.value)?,
            Err(_) => {
                // The status may need a credential. Then a node that is ready is assumed to have a
                // quorum.
                client.get::<Health>("/readyz", &[]).await.ok()?;
                let cluster = cluster?;
                NodeAtUrl {
                    cluster,
                    peer: None,
                    has_quorum: true,
                    has_members: false,
                    serves: true,
                }
            }
        };
        (node.cluster != own).then_some(node)
    };
    // The client's log is silenced, because the URL of a former member would cause a message at
    // every check.
    Box::pin(asking.with_subscriber(SILENT.clone()))
}

/// Describes the node that has sent this cluster status.
fn node_in(status: &Cluster<'_>) -> Option<NodeAtUrl> {
    let node = status.nodes.iter().find(|node| node.id == status.this_node)?;
    let is_sole_voter = status.nodes.iter().all(|other| other.voter == (other.id == node.id));
    Some(NodeAtUrl {
        cluster: parse_id(status.cluster_id.as_deref()?)?,
        peer: Some(node.peer_addr.to_string()).filter(|address| !address.is_empty()),
        has_quorum: is_sole_voter || status.leader.is_some(),
        has_members: status.nodes.len() > 1,
        serves: node.waits_for.is_none(),
    })
}

fn parse_id(digits: &str) -> Option<ClusterId> {
    u128::from_str_radix(digits, 16).ok().map(ClusterId)
}
