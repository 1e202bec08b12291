//! `--join`: an empty node calls `POST /v1/cluster/add` until a running cluster adds it.
//!
//! A lost response does not matter. The node has joined once the leader has sent it the log.

use crate::settings::Settings;
use leasehold_client::{Client, Error};
use leasehold_node::Node;
use leasehold_wire::AddNode;
use std::time::Duration;

/// The first and the longest pause between attempts. Each pause doubles.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
/// Covers the leader's handshake with this node and a commit.
const REQUEST_BUDGET: Duration = Duration::from_secs(10);

const PERMANENT: [&str; 2] = ["id_taken", "id_retired"];

/// Retries while the node is empty, and returns only on a permanent refusal. The caller drops the
/// future once the node is a member.
pub(crate) async fn ask(settings: &Settings, node: &Node) -> Error {
    let Some(peers) = settings.node.peers.as_ref().filter(|_| !settings.join.is_empty()) else {
        return std::future::pending().await;
    };
    let add = AddNode {
        id: settings.node.id,
        peer_addr: peers.advertise.as_str().into(),
        reason: Some("the node asked for it".into()),
    };
    let (mut pause, longest) = PAUSES;
    let mut last_logged = String::new();
    while node.is_empty() {
        if let Err(cause) = ask_once(&settings.join, &add).await {
            let reason = cause.problem().and_then(|problem| problem.reason.as_deref());
            if reason.is_some_and(|reason| PERMANENT.contains(&reason)) {
                return cause;
            }
            let why = cause.to_string();
            if why != last_logged {
                tracing::warn!(%why, "no cluster has taken this node in yet: asking again");
            }
            last_logged = why;
        }
        tokio::time::sleep(pause).await;
        pause = longest.min(pause * 2);
    }
    std::future::pending().await
}

async fn ask_once(servers: &[String], add: &AddNode<'_>) -> Result<(), Error> {
    let client = Client::builder().servers(servers).budget(REQUEST_BUDGET).build()?;
    client.add_node(add).await.map(drop)
}
