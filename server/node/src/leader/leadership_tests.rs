//! Step-down and leadership transfer in real clusters.

use super::*;
use crate::answer::{Call, Failure, Granted};
use crate::change::WatchFilter;
use crate::cluster::peers::tests::{Cluster, give_back, token};
use crate::leader::succession::TransferError;
use crate::node::Node;
use crate::node::tests::acquire;
use leasehold_core::RequestId;
use openraft::async_runtime::WatchReceiver as _;
use tokio::task::JoinHandle;

type Waiter = JoinHandle<Result<Granted, Failure>>;

/// Waits for a lock, with a request id.
fn waiter(node: &Node, resource: &str) -> Waiter {
    let (node, mut asked) = (node.clone(), acquire(node, resource));
    asked.request_id = RequestId::parse("q1").ok();
    tokio::spawn(async move { node.acquire(Call::now(), asked, 60_000).await })
}

fn waiters(node: &Node) -> usize {
    node.inner.shared.table.read().counts().tickets
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        runtime::sleep(Duration::from_millis(20)).await;
    }
}

fn term(node: &Node) -> u64 {
    node.inner_raft().server_metrics().borrow_watched().vote.leader_id.term
}

fn others(cluster: &Cluster, than: u64) -> Vec<u64> {
    cluster.nodes.keys().copied().filter(|id| *id != than).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_no_quorum_answers_steps_down_and_says_so() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    let first = token(&node, "r/1").await;
    let waiting = waiter(&node, "r/1");
    until(|| waiters(&node) == 1).await;
    let mut watch = node.watch(WatchFilter::All, None).await.expect("it leads");
    let led = term(&node);
    for id in others(&cluster, leader) {
        cluster.stop(id).await;
    }
    let mut leading = node.inner.replica.leading.clone();
    leading.wait_for(Option::is_none).await.expect("it lives");
    let result = waiting.await.expect("it ends");
    assert!(matches!(result, Err(Failure::OutcomeUnknown { request_id: Some(_) })), "{result:?}");
    let result = node.acquire(Call::now(), acquire(&node, "r/2"), 0).await;
    assert!(matches!(result, Err(Failure::NoLeader)), "{result:?}");
    assert_eq!(node.leader(), None);
    assert!(node.age() >= Some(node.inner.replica.timing.election()), "{:?}", node.age());
    until(|| term(&node) > led).await;
    let result = watch.next().await;
    assert!(matches!(result, Err(Failure::NoLeader)), "{result:?}");

    cluster.start_again().await;
    let next = cluster.leader().await;
    assert!(term(&cluster.nodes[&next]) > led, "no term is led twice");
    assert!(token(&cluster.nodes[&next], "r/2").await > first);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_leader_is_not_named_although_no_other_can_be_elected() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let [other, last] = others(&cluster, leader)[..] else { panic!("three nodes") };
    let node = cluster.nodes[&last].clone();
    until(|| node.leader() == Some(leader)).await;
    assert!(node.unready().is_none());
    cluster.stop(other).await;
    cluster.stop(leader).await;
    until(|| node.leader().is_none()).await;
    let by_its_vote = node.inner_raft().server_metrics().borrow_watched().current_leader;
    assert_eq!(by_its_vote, Some(leader), "Raft knows no better");
    let result = node.watch(WatchFilter::All, None).await;
    assert!(matches!(result, Err(Failure::NoLeader)), "{result:?}");
    assert!(node.unready().is_none(), "an election must not empty a load balancer");
    let age = node.age().expect("it has heard of a leader");
    until(|| node.age() > Some(age)).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_goes_on_may_be_asked_again_and_one_that_is_lost_may_not() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&others(&cluster, leader)[0]].clone();
    assert!(node.led_again(leader, Duration::from_secs(60)).await);
    for id in others(&cluster, node.inner.replica.id) {
        cluster.stop(id).await;
    }
    until(|| node.leader().is_none()).await;
    assert!(!node.led_again(leader, Duration::from_millis(300)).await);
    cluster.shutdown().await;
}

async fn until_eligible(leader: &Node, heir: Option<u64>) {
    // Each choice asks the voters.
    let chosen = async { while leader.inner.cluster.succession.choose(heir).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(60), chosen).await.expect("a voter catches up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_goes_to_the_chosen_node() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let first = token(node, "r/1").await;
    let led = term(node);
    let heir = others(&cluster, leader)[1];
    assert_eq!(node.transfer(Some(9)).await, Err(TransferError::Unknown { id: 9 }));
    assert_eq!(node.transfer(Some(leader)).await, Ok(leader));
    assert_eq!(term(node), led, "nothing has changed so far");
    until_eligible(node, Some(heir)).await;
    assert_eq!(node.transfer(Some(heir)).await, Ok(heir));
    assert_eq!(cluster.leader().await, heir);
    assert_eq!(term(&cluster.nodes[&heir]), led + 1, "the one election that was asked for");
    let result = node.transfer(None).await;
    assert!(matches!(result, Err(TransferError::NotLeader { .. })), "{result:?}");
    assert!(token(&cluster.nodes[&heir], "r/2").await > first);
    cluster.shutdown().await;
}

/// Without a quorum for its pre-vote, openraft itself would go on refusing every entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_heir_does_not_take_over_steps_down() {
    let mut cluster = Cluster::of(2).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    let led = term(&node);
    let heir = others(&cluster, leader)[0];
    cluster.stop(heir).await;
    let result = node.inner.cluster.succession.transfer_to(heir).await;
    assert!(matches!(result, Err(TransferError::NotDone { .. })), "{result:?}");
    until(|| term(&node) > led && !node.is_leading()).await;
    assert_eq!(node.transfer(None).await, Err(TransferError::NotLeader { leader: None }));
    cluster.start_again().await;
    let next = cluster.leader().await;
    token(&cluster.nodes[&next], "r/1").await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_at_a_leaving_leader_keeps_its_ticket() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let held = token(node, "r/1").await;
    let waiting = waiter(node, "r/1");
    until(|| waiters(node) == 1).await;
    until_eligible(node, None).await;
    node.hand_over().await;
    let result = waiting.await.expect("it ends");
    assert!(matches!(result, Err(Failure::ShuttingDown)), "{result:?}");
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let next = &cluster.nodes[&next];
    let again = waiter(next, "r/1");
    until(|| {
        let table = next.inner.shared.table.read();
        table.tickets().all(|ticket| ticket.attached) && table.counts().tickets == 1
    })
    .await;
    give_back(next, "r/1", held).await;
    let granted = again.await.expect("it ends").expect("a grant");
    assert!(granted.grant.token.0 > held);
    cluster.shutdown().await;
}

#[test]
fn a_leader_that_was_frozen_first_hears_what_came_meanwhile() {
    let mut won = Won::now(CommittedLeader::new(3), Timing::LAN, Duration::ZERO);
    let (acked, grace) = (won.at, won.silence.grace);
    let thawed = acked + Duration::from_secs(30);
    assert!(!won.silence.lasts(thawed, acked));
    let mut lasts = false;
    for at in (0..=grace.as_millis() as u64).step_by(50).map(Duration::from_millis) {
        lasts = won.silence.lasts(thawed + at, acked);
    }
    assert!(lasts, "nothing came");
    assert!(!won.silence.lasts(thawed + grace, thawed), "a word ends it");
}
