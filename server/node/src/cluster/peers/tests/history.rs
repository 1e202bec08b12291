//! The history of nodes that lagged or joined late.

use super::compaction::purge;
use super::{Cluster, caught_up, open, start, token, work};
use crate::change::{Change, ChangeKind, WatchFilter};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{Filter, History};
use crate::storage::testing::{all_changes, all_records};
use crate::verbs::watch::Watched;
use std::time::Duration;

fn history(node: &Node) -> &History {
    &node.inner.history
}

/// The tokens of all ended grants, in list order.
fn ended(node: &Node) -> Vec<u64> {
    let records = all_records(history(node), &Filter::EndedUntil(u64::MAX));
    records.iter().map(|record| record.grant.token.0).collect()
}

fn audits(node: &Node) -> Vec<u64> {
    let audits = history(node).audit(None, 10_000).expect("readable");
    audits.into_iter().map(|audit| audit.revision).collect()
}

fn watched(node: &Node, after: u64) -> Vec<Result<Change, (u64, u64)>> {
    all_changes(history(node), after, node.revision(), 512)
}

/// Stops a follower and purges the log past it. Also returns leader, follower and its revision.
async fn with_one_away(events_max: u64) -> (Cluster, u64, u64, u64) {
    let mut cluster = Cluster::keeping(3, events_max).await;
    let leader = cluster.leader().await;
    work(&cluster.nodes[&leader], 20).await;
    let away = *cluster.nodes.keys().find(|id| **id != leader).expect("three nodes");
    let gone = cluster.nodes.remove(&away).expect("it is one of them");
    caught_up(&gone, &cluster.nodes[&leader]).await;
    let seen = gone.revision();
    gone.shutdown().await;
    drop(gone);
    let node = &cluster.nodes[&leader];
    work(node, 400).await;
    purge(node).await;
    work(node, 20).await;
    (cluster, leader, away, seen)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_follows_streams_what_it_applies() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let (_, other) = cluster.nodes.iter().find(|(id, _)| **id != leader).expect("three nodes");
    token(node, "r/1").await;
    // The follower may not have applied this revision yet. That is not a gap.
    let seen = node.revision();
    while other.leader() != Some(leader) {
        runtime::sleep(Duration::from_millis(20)).await;
    }
    let filter = WatchFilter::Prefix("r/".to_owned());
    let mut watch = other.watch(filter, Some(seen)).await.expect("it follows");
    assert_eq!(watch.at(), seen);
    let second = token(node, "r/2").await;
    let Watched::Changes(changes) = watch.next().await.expect("it is read") else {
        panic!("a gap")
    };
    let kinds: Vec<_> = changes.iter().map(|change| &change.kind).collect();
    assert!(
        matches!(kinds[..], [ChangeKind::Granted { grant, .. }] if grant.token.0 == second),
        "{kinds:?}"
    );
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_for_long_gets_a_snapshot_and_its_history() {
    let (mut cluster, leader, away, seen) = with_one_away(262_144).await;
    let again = start(cluster.config(away)).await;
    let node = &cluster.nodes[&leader];
    caught_up(&again, node).await;
    assert_eq!(again.digest(), node.digest());
    assert_eq!(ended(&again), ended(node));
    assert_eq!(ended(&again).len(), 440);
    assert_eq!(audits(&again), audits(node));
    assert!(audits(&again).len() > 8);
    let missed = watched(&again, seen);
    assert!(missed.iter().all(Result::is_ok), "nothing is missing");
    assert_eq!(missed, watched(node, seen));
    assert_eq!(watched(&again, 0), watched(node, 0));
    assert_eq!(history(&again).complete_since_ms(), 0);
    cluster.nodes.insert(away, again);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_hears_of_a_gap_where_the_leader_had_dropped_changes() {
    let (mut cluster, leader, away, seen) = with_one_away(300).await;
    let again = start(cluster.config(away)).await;
    let node = &cluster.nodes[&leader];
    caught_up(&again, node).await;
    let read = watched(&again, seen);
    let Err((_, missing)) = read[0] else { panic!("the gap comes first: {read:?}") };
    // The leader may have dropped more since.
    let kept = history(node).oldest_change().expect("readable").expect("some are kept");
    assert!(missing > seen && missing < kept, "{missing}, {seen} and {kept}");
    let oldest = missing + 1;
    let rest: Vec<u64> = read[1..].iter().flatten().map(|change| change.revision).collect();
    assert_eq!(rest, (oldest..=node.revision()).collect::<Vec<_>>());
    assert_eq!(ended(&again), ended(node), "grants are kept for longer");
    cluster.nodes.insert(away, again);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_gets_all_of_the_history() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    work(&cluster.nodes[&leader], 100).await;
    purge(&cluster.nodes[&leader]).await;
    let config = cluster.newcomer();
    let node = &cluster.nodes[&leader];
    let new = open(&config).await;
    let (taken, joined) =
        tokio::join!(new.take_part(&config), node.add_learner(4, &cluster.initial_members[&4]));
    taken.expect("it is taken in");
    joined.expect("it may learn");
    caught_up(&new, node).await;
    assert_eq!((ended(&new), audits(&new)), (ended(node), audits(node)));
    assert_eq!(watched(&new, 0), watched(node, 0));
    cluster.nodes.insert(4, new);
    cluster.shutdown().await;
}
