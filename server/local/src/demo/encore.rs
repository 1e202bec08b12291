//! The *encore*: what the demo does after its scripted story, so that the dashboard's charts keep
//! showing activity.
//!
//! Workers keep making payments, and two harmless scenes of the story are repeated in turn without
//! output: the worker that stalls until its lock has expired, and the request that a policy denies.
//!
//! By now the user is invited to experiment with the cluster. So the scenes are skipped while a
//! node is down or after the user has changed a policy binding, and a scene that fails does not end
//! the demo.

use super::cluster::Cluster;
use super::ledger::Ledger;
use super::narrator::Narrator;
use super::workers::{STORY_ACCOUNT, Worker};
use super::{Failure, TIMEOUT, jobs, pause, policies};
use leasehold_client::Client;
use leasehold_wire::api::NodeRole;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time between two scenes. The paused worker lets a lease expire, and more frequent expiries
/// would be reported as a problem by `leasehold attention`.
const INTERVAL: Duration = Duration::from_secs(60);
/// How long a worker holds the lock. It is long enough to be visible on the dashboard's timeline of
/// the lock, and to make the workers sometimes wait for each other.
const SLOW_WORK: Duration = Duration::from_secs(3);

/// The name and revision of each policy binding, to detect changes by the user.
#[derive(PartialEq)]
struct Rules(Vec<(String, u64)>);

pub(super) struct Encore {
    client: Client,
    ledger: Arc<Ledger>,
    rules: Rules,
}

impl Encore {
    /// Records the bindings as the story has left them.
    pub(super) async fn new(cluster: &Cluster, ledger: Arc<Ledger>) -> Result<Self, Failure> {
        let client = cluster.client()?;
        Ok(Self { rules: Rules::read(&client).await?, client, ledger })
    }

    /// Runs until the demo ends. It prints nothing, so the suggestions for the user stay on the
    /// screen.
    pub(super) async fn play(self, narrator: Narrator) {
        let Self { client, ledger, .. } = &self;
        let silent = narrator.silenced();
        for round in 0..u64::MAX {
            self.pay_slowly().await;
            let scene = async {
                match round % 2 {
                    _ if !self.is_untouched().await? => Ok(()),
                    0 => pause::play(client, ledger, &silent).await,
                    _ => policies::play_denial(client, &silent).await,
                }
            };
            // Ignore a failure, because the user may interfere at any moment. The background jobs
            // report what goes wrong then.
            let _ = timeout(TIMEOUT, scene).await;
        }
    }

    /// Lets three workers compete for the story's account for one [`INTERVAL`].
    async fn pay_slowly(&self) {
        let ends_at = tokio::time::Instant::now() + INTERVAL;
        let pay = async |name| {
            let client = self.client.with_client_id(name);
            let worker = Worker { client, ledger: Arc::clone(&self.ledger), work: SLOW_WORK };
            while tokio::time::Instant::now() < ends_at {
                sleep(jobs::about(7.0)).await;
                let _ = worker.pay(STORY_ACCOUNT).await;
            }
        };
        tokio::join!(pay("worker-1"), pay("worker-2"), pay("worker-3"));
    }

    /// Whether all nodes answer, and the bindings are still those of the story.
    async fn is_untouched(&self) -> Result<bool, Failure> {
        let view = self.client.cluster().await?;
        let has_all_nodes = view.nodes.iter().all(|node| node.role != NodeRole::Unreachable);
        Ok(has_all_nodes && Rules::read(&self.client).await? == self.rules)
    }
}

impl Rules {
    async fn read(client: &Client) -> Result<Self, Failure> {
        let bindings = client.bindings().all().await?;
        Ok(Self(bindings.into_iter().map(|it| (it.name, it.current.revision)).collect()))
    }
}
