//! Snapshots, purges and trims keep the files bounded.

use super::{Cluster, give_back};
use crate::answer::Call;
use crate::node::Node;
use crate::node::tests::acquire;
use crate::runtime;
use leasehold_core::Limits;
use openraft::async_runtime::WatchReceiver as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Takes a snapshot and purges the log up to it.
pub(super) async fn purge(node: &Node) {
    let raft = node.inner_raft();
    let applied = raft.data_metrics().borrow_watched().last_applied;
    let index = applied.expect("entries").index;
    while raft.data_metrics().borrow_watched().snapshot.is_none_or(|s| s.index < index) {
        // Raft ignores this while it builds an older snapshot.
        raft.trigger().snapshot().await.expect("raft runs");
        runtime::sleep(Duration::from_millis(20)).await;
    }
    raft.trigger().purge_log(index).await.expect("raft runs");
    while raft.data_metrics().borrow_watched().purged.is_none_or(|id| id.index < index) {
        runtime::sleep(Duration::from_millis(20)).await;
    }
}

/// Bytes of all files in the directory of a node.
fn bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).expect("it is there");
    files.map(|file| file.and_then(|file| file.metadata()).map_or(0, |info| info.len())).sum()
}

/// Acquires and releases locks with large metadata.
async fn heavy_work(node: &Node, rounds: u64) {
    let text: Arc<str> = "x".repeat(4_000).into();
    for round in 0..rounds {
        let mut asked = acquire(node, &format!("r/{}", round % 40));
        asked.metadata = Some([(Arc::from("note"), text.clone())].into());
        let resource = asked.resource.clone();
        let granted = node.acquire(Call::now(), asked, 0).await.expect("a grant");
        give_back(node, resource.as_str(), granted.grant.token.0).await;
    }
}

/// Lets the snapshots keep up, so that sizes do not depend on the speed of the disk.
async fn paced_work(cluster: &Cluster, leader: &Node, rounds: u64) {
    const STEP: u64 = 200;
    for _ in 0..rounds / STEP {
        let begun = leader.inner_raft().data_metrics().borrow_watched().last_applied;
        heavy_work(leader, STEP).await;
        for node in cluster.nodes.values() {
            let wait = node.inner_raft().wait(Some(Duration::from_secs(120)));
            wait.metrics(|now| now.snapshot > begun, "a snapshot").await.expect("it takes one");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_purges_by_itself_and_its_files_stop_growing() {
    const ROUNDS: u64 = 1_200;
    let limits = Limits { history_max: 100, ..Limits::default() };
    let cluster = Cluster::adjusted(3, 1_024, |config| {
        config.limits = limits.clone();
        config.snapshot_log_bytes = 256 << 10;
    })
    .await;
    let leader = &cluster.nodes[&cluster.leader().await];
    let sizes =
        || -> Vec<u64> { cluster.dirs.iter().map(|dir| bytes(&dir.path().join("data"))).collect() };
    paced_work(&cluster, leader, ROUNDS).await;
    let before = sizes();
    let more = leasehold_harness::by_tier(1, 3);
    paced_work(&cluster, leader, more * ROUNDS).await;
    let after = sizes();
    for (before, after) in before.iter().zip(&after) {
        assert!(*after <= before + before / 2, "{before} bytes became {after}");
    }
    // openraft keeps a thousand entries behind a snapshot, and purges 500 at a time.
    for node in cluster.nodes.values() {
        let mut purged = node.inner_raft().data_metrics();
        let limit = runtime::now() + Duration::from_secs(120);
        while purged.borrow_watched().purged.is_none_or(|id| id.index < 500) {
            let changed = runtime::timeout_at(limit, purged.changed()).await;
            changed.expect("it purges its log within two minutes").expect("raft runs");
        }
    }
    cluster.shutdown().await;
}
