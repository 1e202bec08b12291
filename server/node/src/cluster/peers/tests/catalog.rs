//! The catalog on real nodes: replication, snapshots, backups, reports, and the load of a client.

use super::compaction::purge;
use super::{Cluster, caught_up, operator, token};
use crate::answer::{Call, Failure};
use crate::backup::tests::recovery;
use crate::backup::{FloorChoice, RestoreSettings, recover, restore};
use crate::change::{ChangeKind, WatchFilter};
use crate::node::Node;
use crate::node::tests::acquire;
use crate::storage::testing::until_closed;
use crate::verbs::catalog::CatalogAudit;
use crate::verbs::watch::Watched;
use futures_util::FutureExt as _;
use leasehold_core::Refusal;
use leasehold_core::catalog::VALUE_BYTES_MAX;
use leasehold_core::command::{Acquire, PolicyVerdict};
use std::fs;

/// Sets a key to a value of this length, or removes it.
async fn put(node: &Node, key: &str, bytes: Option<usize>) -> Result<u64, Failure> {
    let version = node.catalog_version();
    let writes = vec![(key, bytes.map(|bytes| vec![version as u8; bytes].into()))];
    let audit = CatalogAudit { operator: operator(), action: "put".into(), target: key.into() };
    node.write_catalog(Call::now(), version, writes, Some(audit)).await.map(|new| new.value)
}

/// Writes more than a chunk, a peer frame or a frame of a backup holds.
async fn fill(node: &Node) {
    for n in 1..=10 {
        assert_eq!(put(node, &format!("k{n}"), Some(VALUE_BYTES_MAX)).await.expect("it fits"), n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_catalog_and_its_events_reach_members_by_log_and_by_snapshot() {
    let mut cluster =
        Cluster::adjusted(3, 1_024, |config| config.snapshot_log_bytes = u64::MAX).await;
    let leader = cluster.nodes[&cluster.leader().await].clone();
    let (stays, away) = (leader.id() % 3 + 1, (leader.id() + 1) % 3 + 1);
    cluster.stop(away).await;
    let (changed, ()) = tokio::join!(cluster.nodes[&stays].catalog_changed(0), fill(&leader));
    assert!(changed.expect("it runs").get("k1").is_some());

    let from = leader.revision();
    let verdict = PolicyVerdict { name: "p".into(), version: "1".into(), verdict: "adjust".into() };
    let judged = Acquire {
        policies: Some([verdict].into()),
        ttl_cap_ms: Some(300_000),
        permits: None,
        ..acquire(&leader, "r")
    };
    let granted = leader.acquire(Call::now(), judged, 0).await.expect("it is free");
    put(&leader, "k1", None).await.expect("it leads");
    purge(&leader).await;
    cluster.start_again().await;
    for node in cluster.nodes.values() {
        caught_up(node, &leader).await;
        assert_eq!(node.catalog(), leader.catalog());
        assert_eq!(node.read_catalog().await.expect("it has a leader").value.version(), 11);
        let mut watch = node.watch(WatchFilter::All, Some(from)).await.expect("it has a leader");
        let mut kinds = Vec::new();
        while kinds.len() < 3 {
            let Ok(Watched::Changes(changes)) = watch.next().await else { panic!("no gap") };
            kinds.extend(changes.iter().map(|change| change.kind.clone()));
        }
        let ChangeKind::Granted { policies, ttl_ms: 300_000, .. } = &kinds[0] else {
            panic!("{kinds:?}")
        };
        assert!(policies.is_some() && *policies == granted.grant.policies);
        assert_eq!(
            kinds[1],
            ChangeKind::CatalogChanged { action: "put".into(), target: "k1".into() }
        );
        assert!(matches!(&kinds[2], ChangeKind::Audited { action, .. } if &**action == "put"));
    }
    cluster.shutdown().await;
    assert_eq!(leader.catalog_changed(11).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_recovery_and_every_backup_keep_the_catalog() {
    let mut cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&cluster.leader().await];
    fill(node).await;
    let catalog = node.catalog();
    let bytes = crate::backup::tests::bytes_of(node).await;
    let file = cluster.dirs[0].path().join("backup");
    fs::write(&file, bytes).expect("writable");
    for way in ["restart", "recover", "restore"] {
        cluster.stop(1).await;
        let dir = cluster.config(1).dir;
        let floor = FloorChoice::Auto { seen: 0 };
        let pause_ms = 0;
        until_closed(&dir).await;
        if way == "recover" {
            recover(&recovery(&dir, floor)).expect("it is stopped");
        } else if way == "restore" {
            fs::remove_dir_all(&dir).expect("it is stopped");
            restore(&RestoreSettings { file: file.clone(), dir, node: 1, floor, pause_ms })
                .expect("new");
        }
        cluster.start_again().await;
        let node = &cluster.nodes[&cluster.leader().await];
        assert_eq!(node.catalog(), catalog, "{way}");
        assert_eq!(
            node.audit(0..=u64::MAX, None, 100).await.expect("it leads").value.items.len(),
            10,
            "{way}"
        );
    }
    cluster.shutdown().await;
}

/// One thread, so that no measurement of the disk comes between the shortage and the write.
#[tokio::test]
async fn a_stale_or_oversized_write_is_refused_and_on_a_full_disk_a_growing_one() {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&cluster.leader().await];
    let held = node.batcher().hold();
    let (first, second, ()) =
        futures_util::future::join3(put(node, "a", Some(9)), put(node, "b", Some(9)), async {
            drop(held)
        })
        .await;
    assert_eq!(first.expect("it came first"), 1);
    assert!(matches!(second, Err(Failure::Refused(Refusal::VersionDiffers { .. }))), "{second:?}");
    let oversized = put(node, "a", Some(1 << 20)).now_or_never().expect("it is not proposed");
    assert!(matches!(oversized, Err(Failure::Refused(Refusal::Full { .. }))), "{oversized:?}");
    for (bytes, grows) in [(Some(10), true), (Some(9), false), (None, false)] {
        node.inner.leader.reserve.compare(&[].into(), 1, &node.inner.replica.quorum());
        let written = put(node, "a", bytes).await;
        assert!(
            matches!((&written, grows), (Err(Failure::StorageFull), true) | (Ok(_), false)),
            "{written:?}"
        );
    }
    cluster.shutdown().await;
}

fn report_ids(cluster: &Cluster) {
    for (&id, node) in &cluster.nodes {
        node.report_with(crate::Topic::Policies, move |_| {
            Some(vec![id as u8; crate::REPORT_BYTES_MAX])
        });
    }
}

/// The first byte of each report that node 1 collects.
async fn reported(cluster: &Cluster) -> Vec<Option<u8>> {
    let reports = cluster.nodes[&1].reports(crate::Topic::Policies, Vec::new()).await;
    reports.into_iter().map(|(_, report)| report.map(|report| report[0])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_come_from_every_member_that_runs() {
    let mut cluster = Cluster::of(3).await;
    assert_eq!(reported(&cluster).await, [None; 3]);
    cluster.stop(3).await;
    cluster.start_again().await;
    report_ids(&cluster);
    assert_eq!(reported(&cluster).await, [Some(1), Some(2), Some(3)]);
    cluster.stop(2).await;
    assert_eq!(reported(&cluster).await, [Some(1), None, Some(3)]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_load_counts_an_acquire_once_from_its_proposal_on() {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&cluster.leader().await].clone();
    token(node, "held").await;
    let request = acquire(node, "held");
    let load = || {
        let load = node.load(&request.resource);
        let (held, queued) = node.client_load(&request.owner);
        (held, queued, load.queue_depth, load.holders.len())
    };
    let held = node.batcher().hold();
    let mut waits = Box::pin(node.acquire(Call::now(), request.clone(), 600_000));
    let mut takes = Box::pin(token(node, "free"));
    assert!((&mut waits).now_or_never().is_none() && (&mut takes).now_or_never().is_none());
    assert_eq!(load(), (2, 1, 0, 1));
    drop(held);
    takes.await;
    assert_eq!(load(), (2, 1, 1, 1));
    cluster.shutdown().await;
}
