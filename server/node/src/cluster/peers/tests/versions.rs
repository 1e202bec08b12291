//! Mixed releases: protocol negotiation and command versions.

use super::{Cluster, caught_up, open, runtime, start, token};
use crate::answer::Failure;
use crate::cluster::peers::{PeerClient, PeerError, framed};
use crate::codec::{self, Hello, NodeInfo, Unwelcome, Welcome};
use crate::config::NodeConfig;
use crate::leader::command_version::{Raising, Round};
use crate::leader::hub::cell::ReplyTo;
use crate::node::Node;
use crate::types::Outdated;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use leasehold_core::Command;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// The command version of this release, and those of later ones.
const THIS: u16 = Command::NEWEST;
const NEXT: u16 = THIS + 1;
const LATER: u16 = THIS + 2;

/// Nodes that know commands up to these versions, the first for node 1.
async fn knowing<const N: usize>(versions: [u16; N]) -> Cluster {
    let knows = |config: &mut NodeConfig| config.commands = versions[config.id as usize - 1];
    Cluster::adjusted(N as u64, 262_144, knows).await
}

fn command_version(node: &Node) -> u16 {
    node.inner.shared.table.read().command_version()
}

async fn at_command_version(node: &Node, wanted: u16) {
    let limit = runtime::now() + Duration::from_secs(120);
    while command_version(node) != wanted {
        assert!(runtime::now() < limit, "level {} instead of {wanted}", command_version(node));
        runtime::sleep(Duration::from_millis(20)).await;
    }
}

async fn round(node: &Node) -> Option<Round> {
    let inner = &node.inner;
    let raising = Raising { replica: inner.replica.clone(), batcher: node.batcher().clone() };
    raising.round().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_version_rises_to_what_every_member_knows() {
    let cluster = knowing([LATER, NEXT, LATER + 1]).await;
    for node in cluster.nodes.values() {
        at_command_version(node, NEXT).await;
    }
    let leader = &cluster.nodes[&cluster.leader().await];
    leader.propose_version(NEXT).await.expect("it is in force");
    let refused = leader.propose_version(LATER).await;
    assert!(
        matches!(
            refused,
            Err(Failure::CommandVersionTooLow { needs: LATER, command_version: NEXT })
        ),
        "{refused:?}"
    );
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_knows_less_or_does_not_answer_holds_the_command_version() {
    let mut cluster = knowing([NEXT, NEXT, THIS]).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    let held = round(&node).await;
    assert_eq!(held, Some(Round::Held { old: vec![3], silent: vec![] }));
    let refused = node.propose_version(NEXT).await;
    assert!(
        matches!(
            refused,
            Err(Failure::CommandVersionTooLow { needs: NEXT, command_version: THIS })
        ),
        "{refused:?}"
    );
    if leader != 3 {
        cluster.nodes.remove(&3).expect("it is one of them").shutdown().await;
        let held = round(&node).await;
        assert_eq!(held, Some(Round::Held { old: vec![], silent: vec![3] }));
        assert_eq!(command_version(&node), THIS);
        // It comes back as the newer release.
        let config = NodeConfig { commands: NEXT, ..cluster.config(3) };
        let again = start(config).await;
        at_command_version(&again, NEXT).await;
        cluster.nodes.insert(3, again);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_holds_the_command_version_as_well() {
    let mut cluster = knowing([NEXT, THIS]).await;
    let config = NodeConfig { commands: THIS, ..cluster.newcomer() };
    let leader = cluster.nodes[&cluster.leader().await].clone();
    let new = open(&config).await;
    let member = new.inner.replica.identity.member();
    let adding = leader.inner_raft().add_learner(config.id, member, true);
    let (taken, added) = tokio::join!(new.take_part(&config), adding);
    taken.expect("it is taken in");
    added.expect("it may learn");
    let held = round(&leader).await;
    assert_eq!(held, Some(Round::Held { old: vec![2, 3], silent: vec![] }));
    cluster.nodes.insert(config.id, new);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_knows_less_than_the_command_version_cannot_join() {
    let mut cluster = knowing([NEXT]).await;
    at_command_version(&cluster.nodes[&1], NEXT).await;
    let config = NodeConfig { commands: THIS, ..cluster.newcomer() };
    let new = open(&config).await;
    let member = new.inner.replica.identity.member();
    let raft = cluster.nodes[&1].inner_raft();
    raft.add_learner(config.id, member, false).await.expect("its number is free");
    assert_eq!(new.outdated().await, Outdated { needs: NEXT, knows: THIS });
    assert_eq!(new.inner.shared.applied(), None);
    new.shutdown().await;
    cluster.shutdown().await;
}

/// A leader never raises the command version this early, so the test forces it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_meets_an_entry_it_does_not_know_stops_and_keeps_its_data() {
    let mut cluster = knowing([NEXT, NEXT, THIS]).await;
    // The old node must not lead: only a node that knows a version can raise the command version to it.
    cluster.nodes.remove(&3).expect("it is one of them").shutdown().await;
    let leader = cluster.nodes[&cluster.leader().await].clone();
    let old = start(NodeConfig { commands: THIS, ..cluster.config(3) }).await;
    token(&leader, "r/1").await;
    caught_up(&old, &leader).await;
    let last = old.inner.shared.applied();
    let (reply, answer) = oneshot::channel();
    leader.inner.leader.batcher.push_raise(NEXT, ReplyTo::Once(reply)).expect("there is room");
    leader.inner.leader.batcher.kick();
    answer.await.expect("the other two are a quorum");
    assert_eq!(old.outdated().await, Outdated { needs: NEXT, knows: THIS });
    assert_eq!(old.inner.shared.applied(), last);
    old.shutdown().await;
    drop(old);

    // Its files hold nothing newer, so it opens and learns the command version from its peers.
    let config = NodeConfig { commands: THIS, ..cluster.config(3) };
    let again = open(&config).await;
    let outdated = tokio::select! {
        outdated = again.outdated() => outdated,
        _ = again.take_part(&config) => panic!("it has no place any more"),
    };
    assert_eq!(outdated, Outdated { needs: NEXT, knows: THIS });
    again.shutdown().await;
    drop(again);
    // A newer release continues on the same data.
    let again = start(NodeConfig { commands: NEXT, ..cluster.config(3) }).await;
    at_command_version(&again, NEXT).await;
    cluster.nodes.insert(3, again);
    cluster.shutdown().await;
}

fn hello(node: &Node) -> Hello {
    let caller = NodeInfo {
        incarnation: 77,
        commands: THIS,
        http: String::new(),
        peer: "127.0.0.1:1".to_owned(),
        run: 0,
    };
    let (cluster, initial_members, command_version) = (None, None, 1);
    Hello {
        protocols: (1, 1),
        cluster,
        from: 9,
        to: node.id(),
        caller,
        initial_members,
        command_version,
        probe: false,
        moved_from: None,
    }
}

/// Sends a first frame and returns the node's response.
async fn answer(address: &str, first: Vec<u8>) -> Option<Welcome> {
    let stream = TcpStream::connect(address).await.expect("it listens");
    let mut frames = framed(stream);
    frames.send(Bytes::from(first)).await.expect("it is open");
    let bytes = frames.next().await?.ok()?;
    Some(codec::decode_welcome(&bytes).expect("an answer"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_releases_agree_on_the_newest_protocol_of_both_or_say_what_they_speak() {
    let cluster = knowing([THIS]).await;
    let (node, address) = (&cluster.nodes[&1], &cluster.initial_members[&1]);
    let cases = [((1, 1), Some(1)), ((1, 9), Some(2)), ((3, 9), None), ((0, 0), None)];
    for (protocols, agreed) in cases {
        let hello = Hello { protocols, ..hello(node) };
        match answer(address, codec::encode_hello(&hello)).await {
            Some(Welcome::Protocol { version, .. }) if agreed == Some(version) => {}
            Some(Welcome::Refused(Unwelcome::Protocol(1, 2))) if agreed.is_none() => {}
            other => panic!("{protocols:?}: {other:?}"),
        }
    }
    // A frame of an unknown version only closes the connection.
    let mut other = codec::encode_hello(&hello(node));
    other[0] = 2;
    assert!(answer(address, other).await.is_none());
    token(node, "r/1").await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protocol_that_was_not_offered_is_refused() {
    let cluster = knowing([THIS]).await;
    let node = &cluster.nodes[&1];
    let peer = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = peer.local_addr().expect("bound").to_string();
    let answering = async {
        let (stream, _) = peer.accept().await.expect("it calls");
        let mut frames = framed(stream);
        frames.next().await.expect("a hello").expect("whole");
        let Some(Welcome::Protocol { info, membership_view, .. }) =
            answer(&cluster.initial_members[&1], codec::encode_hello(&hello(node))).await
        else {
            panic!("it is welcome");
        };
        let welcome = Welcome::Protocol { version: 9, info, membership_view };
        frames.send(Bytes::from(codec::encode_welcome(&welcome))).await.expect("it is open");
    };
    let mut client = PeerClient::by_address(node.inner.replica.identity.clone(), 7, address);
    let (greeted, ()) = tokio::join!(client.greet(), answering);
    let refused = greeted.expect_err("nobody offered 9");
    let protocol = matches!(refused, PeerError::Unwelcome { why: Unwelcome::Protocol(1, 2), .. });
    assert!(protocol, "{refused}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_cannot_make_a_node_believe_that_it_is_too_old() {
    let cluster = knowing([THIS]).await;
    let (node, address) = (&cluster.nodes[&1], &cluster.initial_members[&1]);
    let newer = Hello { command_version: LATER, ..hello(node) };
    let answered = answer(address, codec::encode_hello(&newer)).await;
    assert!(matches!(answered, Some(Welcome::Refused(Unwelcome::Commands(LATER)))), "{answered:?}");
    assert_eq!(*node.inner.replica.identity.outdated().borrow(), None);
    let mut older = hello(node);
    older.caller.commands = 0;
    let answered = answer(address, codec::encode_hello(&older)).await;
    assert!(matches!(answered, Some(Welcome::Refused(Unwelcome::Commands(THIS)))), "{answered:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_with_a_maximum_holds_the_command_version_and_a_late_maximum_does_no_harm() {
    let adjust = |config: &mut NodeConfig| {
        config.commands = NEXT;
        config.command_version_max = (config.id == 3).then_some(THIS);
    };
    let mut cluster = Cluster::adjusted(3, 262_144, adjust).await;
    for node in cluster.nodes.values() {
        at_command_version(node, THIS).await;
        assert_eq!(round(node).await, Some(Round::Held { old: vec![3], silent: vec![] }));
    }
    for command_version_max in [None, Some(THIS), Some(Command::SIXTH)] {
        cluster.stop(3).await;
        let config = NodeConfig { commands: NEXT, command_version_max, ..cluster.config(3) };
        let again = start(config).await;
        at_command_version(&again, NEXT).await;
        cluster.nodes.insert(3, again);
    }
    cluster.shutdown().await;
}

/// Every old release stops itself if it is told of a command version that it lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_not_raised_its_version_refuses_an_old_release_without_stopping_it() {
    let mut cluster = knowing([Command::FOURTH; 2]).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let node = open(&cluster.config(1)).await;
    let address = &cluster.initial_members[&1];
    let mut old = hello(&node);
    old.caller.commands = Command::FOURTH;
    let answered = answer(address, codec::encode_hello(&old)).await;
    assert_eq!(answered, Some(Welcome::Refused(Unwelcome::Protocol(1, 2))));

    // An old cluster must still be recognised as another cluster.
    old.cluster = Some([7; 16]);
    let answered = answer(address, codec::encode_hello(&old)).await;
    let is_recognised = matches!(answered, Some(Welcome::Refused(Unwelcome::OtherCluster { .. })));
    assert!(is_recognised, "{answered:?}");
    node.shutdown().await;
}
