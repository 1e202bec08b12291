//! Finds out which of the configured servers is the cluster's leader. A follower forwards each
//! request to the leader, so asking the leader directly saves a hop.
//!
//! The response to a forwarded request names the leader in a header, but only by its node id. If
//! the client does not know which URL has that id, a background task, the *search*, asks every
//! server for its id.

use crate::client::{Client, Inner};
use crate::servers::{Choice, Hint};
use crate::transport::{self, FullResponse};
use futures_util::future::join_all;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

const HEADER: &str = "leasehold-leader";
/// The timeout of a search.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum pause between searches.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The part of `/v1/stats` that the search reads.
#[derive(Deserialize)]
struct NodeIdentity {
    node_id: u64,
}

impl Client {
    /// Switches to the leader that a response names, or starts a search if its URL is unknown.
    /// `choice` is the server that sent the response.
    pub(crate) fn take_hint(&self, choice: Choice, answer: &FullResponse) {
        // An unavailable node may name a former leader.
        if answer.status.as_u16() == 503 {
            return;
        }
        let named = transport::header(&answer.headers, HEADER).and_then(|id| id.parse().ok());
        let Some(leader) = named else { return };
        let unknown = self.inner.servers.follow_leader(choice, leader) == Hint::Unknown;
        if unknown && !self.inner.searching.swap(true, Ordering::Relaxed) {
            drop(tokio::spawn(search(Arc::clone(&self.inner), leader)));
        }
    }
}

async fn search(inner: Arc<Inner>, leader: u64) {
    let asked = inner.servers.bases().iter().map(|base| node(&inner, base));
    let nodes = join_all(asked).await;
    inner.servers.learn(&nodes, leader);
    // The pause must not keep a dropped client alive.
    let inner_left = Arc::downgrade(&inner);
    drop(inner);
    tokio::time::sleep(AGAIN_AFTER).await;
    if let Some(inner) = inner_left.upgrade() {
        inner.searching.store(false, Ordering::Relaxed);
    }
}

/// Fetches a server's node id.
async fn node(inner: &Inner, base: &str) -> Option<u64> {
    let request = transport::request(base, "/v1/stats").ok()?;
    let whole = timeout(TIMEOUT, inner.transport.send(request)).await.ok()?.ok()?;
    Some(serde_json::from_slice::<NodeIdentity>(&whole.body).ok()?.node_id)
}
