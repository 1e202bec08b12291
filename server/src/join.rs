//! `--join`: an empty node calls `POST /v1/cluster/add` until a running cluster adds it. With a cluster
//! key it does so through a member's peer port, where that key is its credential.
//!
//! A lost response does not matter. The node has joined once the leader has sent it the log.
//!
//! A node that has data only asks which cluster is there.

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

/// The first and the longest pause between attempts. Each pause doubles.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
/// Covers the leader's handshake with this node and a commit.
const REQUEST_BUDGET: Duration = Duration::from_secs(10);

static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::new()));

const PERMANENT: [&str; 2] = ["id_taken", "id_retired"];

/// Retries while the node is empty, and returns only on a permanent refusal. The caller drops the
/// future once the node is a member.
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

/// The client's own advice names flags that `serve` does not have.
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

async fn ask_once(settings: &Settings, add: &AddNode<'_>) -> Result<(), Error> {
    let (urls, peers): (Vec<_>, Vec<_>) =
        settings.node.join.iter().partition(|item| item.contains("://"));
    let mut asked = Ok(());
    // Its own refusal would hide that of the others.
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
    // The caller logs the failure, with advice that fits a node.
    client.add_node(add).with_subscriber(SILENT.clone()).await?;
    Ok(())
}

/// The node at a URL, if it belongs to another cluster than `own`.
pub(crate) fn ask_for_cluster(
    url: String,
    own: ClusterId,
) -> Pin<Box<dyn Future<Output = Option<NodeAtUrl>> + Send>> {
    let asking = async move {
        // The node asks again and again, and limits the time itself.
        let client = Client::builder().servers([url]).build().ok()?.failing_fast(Duration::ZERO);
        // A probe comes first, because a member would log a call without credentials.
        let health = client.get::<Health>("/livez", &[]).await.ok()?;
        let cluster = health.value.cluster_id.as_deref().and_then(parse_id);
        if cluster == Some(own) {
            return None;
        }
        let node = match client.get::<Cluster<'static>>("/v1/cluster", &[]).await {
            Ok(status) => node_in(&status.value)?,
            Err(_) => {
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
    // The URL of a former member fails at each look, which is no news.
    Box::pin(asking.with_subscriber(SILENT.clone()))
}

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
