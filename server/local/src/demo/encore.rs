//! After the story, payments go on and the harmless scenes come back, so that the charts stay alive.
//!
//! The cluster is the user's now. So a scene is left out once the user has changed what it relies
//! on, and its failure ends nothing.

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

/// The time between two scenes. It keeps the expiries below the threshold of their concern.
const INTERVAL: Duration = Duration::from_secs(60);
/// Long enough to see on the lock's timeline, where these workers sometimes wait for each other.
const SLOW_WORK: Duration = Duration::from_secs(3);

/// What the scenes rely on: the revision of each binding.
#[derive(PartialEq)]
struct Rules(Vec<(String, u64)>);

pub(super) struct Encore {
    client: Client,
    ledger: Arc<Ledger>,
    rules: Rules,
}

impl Encore {
    /// Notes the rules as the story has left them.
    pub(super) async fn new(cluster: &Cluster, ledger: Arc<Ledger>) -> Result<Self, Failure> {
        let client = cluster.client()?;
        Ok(Self { rules: Rules::read(&client).await?, client, ledger })
    }

    /// Runs until the demo ends. The terminal keeps showing the things to try.
    pub(super) async fn play(self, narrator: Narrator) {
        let Self { client, ledger, .. } = &self;
        let silent = narrator.silenced();
        for round in 0_u64.. {
            self.pay_slowly().await;
            let scene = async {
                match round % 2 {
                    _ if !self.is_untouched().await? => Ok(()),
                    0 => pause::play(client, ledger, &silent).await,
                    _ => policies::play_denial(client, &silent).await,
                }
            };
            // The user may interfere at any moment, and the jobs report what fails then.
            let _ = timeout(TIMEOUT, scene).await;
        }
    }

    /// Three workers share the story's account for one interval.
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

    /// Whether all nodes answer, and the rules are still those of the story.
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
