//! Non-members and implausible messages.

use super::{Cluster, open, token};
use crate::cluster::peers::{PeerClient, PeerError, framed};
use crate::cluster::start_error::StartError;
use crate::codec::{self, AppendTiming, Reply, Welcome};
use crate::node::Node;
use crate::runtime;
use crate::types::{AppendRequest, CommittedLeader, LeaderId, LogId, Vote, VoteRequest};
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use openraft::async_runtime::WatchReceiver as _;
use std::time::Duration;
use tokio::net::TcpStream;

/// A vote request that would depose any leader if accepted.
fn usurping(by: u64) -> VoteRequest {
    VoteRequest {
        vote: Vote { leader_id: LeaderId { term: 1_000, voted_for: by }, committed: false },
        last_log_id: Some(LogId::new(CommittedLeader::new(999), 1_000_000)),
        leadership_transfer_from: Some(crate::codec::samples::vote()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_is_greeted_and_may_ask_for_nothing() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let stranger = open(&cluster.newcomer()).await;
    let node = &cluster.nodes[&leader];
    let term =
        |node: &Node| node.inner_raft().server_metrics().borrow_watched().vote.leader_id.term;
    let before = term(node);
    let vote = usurping(4);
    for message in [
        codec::encode_vote_request(&vote, false),
        codec::encode_vote_request(&vote, true),
        codec::encode_read_index(),
        codec::encode_session(),
    ] {
        let us = stranger.inner.replica.identity.clone();
        let mut client =
            PeerClient::by_address(us, leader, cluster.initial_members[&leader].clone());
        let response = client.call(message, Duration::from_secs(60)).await;
        assert!(matches!(response, Err(PeerError::Unable { .. })), "{response:?}");
    }
    assert_eq!(term(node), before);
    // Anyone may ask for the status, but a stranger's address is not recorded.
    let us = stranger.inner.replica.identity.clone();
    let ask = codec::encode_status_request(&us.status_request());
    let mut client = PeerClient::by_address(us, leader, cluster.initial_members[&leader].clone());
    let response = client.call(ask, Duration::from_secs(60)).await;
    assert!(matches!(response, Ok(Reply::Status(_))), "{response:?}");
    assert_eq!(node.inner.replica.identity.announced().get(&4), None);
    token(node, "r/1").await;
    stranger.shutdown().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_that_asks_nothing_keeps_no_place() {
    let mut cluster = Cluster::of(1).await;
    let stranger = open(&cluster.newcomer()).await;
    let connected = TcpStream::connect(&cluster.initial_members[&1]).await.expect("it listens");
    let mut frames = framed(connected);
    let hello = codec::encode_hello(&stranger.inner.replica.identity.hello(1));
    frames.send(Bytes::from(hello)).await.expect("it is there");
    let heard = frames.next().await.expect("it is greeted").expect("a frame");
    assert!(matches!(codec::decode_welcome(&heard), Ok(Welcome::Protocol { .. })));
    let closed = runtime::timeout_at(runtime::now() + Duration::from_secs(120), frames.next());
    assert!(matches!(closed.await, Some(None)), "the connection is closed");
    stranger.shutdown().await;
    cluster.shutdown().await;
}

/// The waiting node has applied nothing, and knows the members from its log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_data_learns_it_from_a_peer_without_a_quorum() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    token(&cluster.nodes[&leader], "r/1").await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    std::fs::remove_dir_all(cluster.config(2).dir).expect("it can be removed");
    let waits = open(&cluster.config(1)).await;
    let config = cluster.config(2);
    let wiped = open(&config).await;
    let refused = wiped.take_part(&config).await.expect_err("its votes are gone");
    assert!(matches!(refused, StartError::LostData { id: 2 }), "{refused}");
    wiped.shutdown().await;
    waits.shutdown().await;
}

/// An overflowing term or index would crash the node at every start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numbers_that_no_log_has_are_refused() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let term_of =
        |node: &Node| node.inner_raft().server_metrics().borrow_watched().vote.leader_id.term;
    let before = term_of(&cluster.nodes[&leader]);
    let vote = |term, index| VoteRequest {
        vote: Vote { leader_id: LeaderId { term, voted_for: 2 }, committed: false },
        last_log_id: Some(LogId::new(CommittedLeader::new(9), index)),
        leadership_transfer_from: Some(crate::codec::samples::vote()),
    };
    let us = cluster.nodes[&leader].inner.replica.identity.clone();
    let to = *cluster.nodes.keys().find(|id| **id != leader).expect("three nodes");
    for ask in [vote(u64::MAX, 9), vote(1 << 62, 9), vote(9, u64::MAX)] {
        let mut client =
            PeerClient::by_address(us.clone(), to, cluster.initial_members[&to].clone());
        let response =
            client.call(codec::encode_vote_request(&ask, false), Duration::from_secs(60)).await;
        assert!(matches!(response, Err(PeerError::Unable { .. })), "{response:?}");
    }
    assert_eq!(term_of(&cluster.nodes[&to]), before);
    cluster.shutdown().await;
}

/// Sends more appends than the window holds before reading any response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_sends_much_and_reads_late_is_answered() {
    const APPENDS: usize = 1_000;
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let to = *cluster.nodes.keys().find(|id| **id != leader).expect("three nodes");
    let connected = TcpStream::connect(&cluster.initial_members[&to]).await.expect("it listens");
    let mut frames = framed(connected);
    let node = &cluster.nodes[&leader];
    let hello = codec::encode_hello(&node.inner.replica.identity.hello(to));
    frames.send(Bytes::from(hello)).await.expect("it is there");
    frames.next().await.expect("it is greeted").expect("a frame");
    let vote = node.inner_raft().server_metrics().borrow_watched().vote;
    let ask = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let message = Bytes::from(codec::encode_append(&ask, AppendTiming::default()).0);
    let mut messages = stream::iter((0..APPENDS).map(|_| Ok(message.clone())));
    frames.send_all(&mut messages).await.expect("it takes them");
    for nth in 0..APPENDS {
        let response = runtime::timeout_at(runtime::now() + Duration::from_secs(60), frames.next());
        let response = response.await.unwrap_or_else(|| panic!("no answer after {nth}"));
        let response = codec::decode_reply(&response.expect("it goes on").expect("a frame"));
        assert!(matches!(response, Ok(Reply::Append(_))), "{response:?}");
    }
    cluster.shutdown().await;
}
