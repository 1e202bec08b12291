//! Copies of data directories beside their originals, and real moves.

use leasehold_harness::{
    Cluster, Files, Roaming, Server, Value, ask, eventually, free_ports, within,
};

use crate::membership::empty;
use crate::{TIMEOUT, nodes};

const BARRED: Option<i32> = Some(80);

/// Without the jump, the next token shows that no grant was lost or added.
fn start() -> Cluster {
    nodes().flag("--reserve-bytes", 0).flag("--token-jump", "off").start(3)
}

/// The peer addresses that a node has stored, in the form of `--peers`.
fn stored_peers(node: &Server) -> String {
    let status = node.client().get("/v1/cluster").ok();
    let others = status["nodes"].as_array().expect("a list").iter();
    let peer =
        |node: &Value| format!("{}={}", node["id"], node["peer_addr"].as_str().unwrap_or(""));
    others.map(peer).collect::<Vec<_>>().join(",")
}

fn grant(cluster: &Cluster, through: u64, resource: &str) -> u64 {
    let mut client = Roaming::new(vec![cluster.node(through).addr()]);
    client
        .post("/v1/acquire-lock", &ask(resource, "a", 600_000), TIMEOUT)
        .expect("it serves")
        .token()
}

/// A copy of a node whose `--peers` gives only itself a new address.
fn copy_elsewhere(cluster: &Cluster, id: u64) -> (Server, String) {
    let own = format!("{id}={}", free_ports(1)[0]);
    let peers = cluster.peers().split(',');
    let peers = peers.map(|peer| if peer.starts_with(&own[..2]) { &own } else { peer });
    let (mut copy, peers) = (cluster.node(id).copy(), peers.collect::<Vec<_>>().join(","));
    copy.set_flag("--peers", &peers);
    (copy, peers)
}

#[test]
fn copies_of_all_nodes_with_their_own_peers_never_reach_the_originals() {
    let mut cluster = start();
    grant(&cluster, 1, "before");
    let mut staging = cluster.copy();
    // The third comes late, and the others restart before it does.
    for _ in 0..2 {
        staging.up().into_iter().for_each(|id| staging.kill9(id));
        [1, 2].into_iter().for_each(|id| staging.try_begin(id).expect("it starts"));
        staging.leader();
        eventually("the copies store their own addresses", || {
            [1, 2].into_iter().all(|id| stored_peers(staging.node(id)) == staging.peers())
        });
    }
    staging.restart(3);
    grant(&staging, 3, "staging");

    grant(&staging, 3, "commits the one before");
    let leader = cluster.leader();
    assert!(cluster.stop(leader, TIMEOUT).success());
    cluster.restart(leader);
    let tokens = [(1, "a"), (2, "b"), (3, "c")].map(|(id, name)| (name, grant(&cluster, id, name)));
    for id in cluster.up() {
        let mut client = cluster.client(id);
        assert_eq!(stored_peers(cluster.node(id)), cluster.peers());
        assert!(tokens.iter().all(|(name, token)| client.holders(name) == [*token]));
        assert_eq!(client.holders("staging"), [0; 0]);
        assert_eq!(client.concern("duplicate_node"), None, "no copy has called");
    }

    // The directory of a copy does not come back in the place of its original.
    let id = cluster.follower();
    staging.kill9(id);
    cluster.kill9(id);
    Files::read(staging.node(id).data_dir()).put(cluster.node(id).data_dir());
    let refused = cluster.node_mut(id).try_restart().expect_err("its peers can tell");
    assert_eq!(refused.status.code(), BARRED, "{refused:?}");
    assert!(refused.output.contains("copy of the cluster that has diverged"), "{refused:?}");
    let leader = cluster.leader();
    grant(&cluster, leader, "staging");
}

#[test]
fn a_copy_that_calls_is_turned_away_for_good_and_is_a_critical_concern() {
    let cluster = start();
    let held = grant(&cluster, 1, "before");
    for id in [cluster.leader(), cluster.follower()] {
        let (elsewhere, _) = copy_elsewhere(&cluster, id);
        // As a cloned machine: it announces the address of the original.
        let mut same_name = cluster.node(id).copy();
        let address = cluster.peers().split(',').find_map(|it| it.strip_prefix(&format!("{id}=")));
        same_name.set_flag("--advertise-peer", address.expect("it is a founder"));
        same_name.set_flag("--peer-listen", free_ports(1)[0]);
        for mut copy in [elsewhere, same_name] {
            let refused = copy.try_restart().expect_err("the original answers");
            assert_eq!(refused.status.code(), BARRED, "{refused:?}");
            let again = copy.try_restart().expect_err("it is barred");
            assert!(again.output.contains(&format!("node {id} already runs at")), "{again:?}");
        }
    }
    for id in cluster.up() {
        let mut client = cluster.client(id);
        let concern = client.concern("duplicate_node").expect("it is reported");
        assert_eq!(concern["severity"], "critical");
        assert_eq!(stored_peers(cluster.node(id)), cluster.peers());
        assert_eq!(client.holders("before"), [held]);
    }
}

#[test]
fn a_copy_does_not_replace_an_original_that_is_only_frozen() {
    let cluster = start();
    let (leader, id) = (cluster.leader(), cluster.follower());
    let (mut copy, _) = copy_elsewhere(&cluster, id);
    cluster.node(id).freeze();
    copy.begin_restart();
    within(TIMEOUT, "the leader has waited for the original", || {
        cluster.node(leader).read_log().contains("claims to be this member").then_some(())
    });
    cluster.node(id).thaw();
    assert_eq!(copy.finish_stop(TIMEOUT).code(), BARRED);
    grant(&cluster, id, "after");
}

#[test]
fn one_node_moves_and_its_old_directory_cannot_come_back() {
    let mut cluster = start();
    let (held, id) = (grant(&cluster, 1, "before"), cluster.follower());
    cluster.kill9(id);
    let (mut moved, peers) = copy_elsewhere(&cluster, id);
    moved.restart();
    assert_eq!(moved.client().holders("before"), [held]);
    eventually("the move is stored", || stored_peers(cluster.node(cluster.leader())) == peers);
    assert_eq!(moved.client().concern("duplicate_node"), None);

    let refused = cluster.node_mut(id).try_restart().expect_err("the moved one answers");
    assert_eq!(refused.status.code(), BARRED, "{refused:?}");
    assert!(!moved.has_ended());
}

#[test]
fn nodes_that_moved_one_by_one_find_each_other_in_spite_of_their_old_peers() {
    let mut cluster = start();
    let held = grant(&cluster, 1, "before");
    let mut peers = Vec::new();
    for (id, at) in (1..=3).zip(free_ports(3)) {
        cluster.kill9(id);
        for flag in ["--peer-listen", "--advertise-peer"] {
            cluster.node_mut(id).set_flag(flag, at);
        }
        cluster.restart(id);
        peers.push(format!("{id}={at}"));
        let is_stored = |id| stored_peers(cluster.node(id)).starts_with(&peers.join(","));
        eventually("the move is stored", || cluster.up().into_iter().all(is_stored));
    }
    assert_eq!(grant(&cluster, 1, "between"), held + 1);
    cluster.up().into_iter().for_each(|id| cluster.kill9(id));
    cluster.restart_all();
    assert_eq!(grant(&cluster, 3, "after"), held + 2);
}

#[test]
fn copies_forget_a_member_that_their_peers_do_not_list() {
    let cluster = start();
    let learner = empty(4).0.flag("--join", cluster.node(1).url()).start();
    let mut client = learner.client();
    eventually("all know of it", || {
        cluster.up().into_iter().all(|id| stored_peers(cluster.node(id)).contains("4="))
    });
    grant(&cluster, 1, "before");
    let mut staging = cluster.copy();
    for _ in 0..2 {
        staging.up().into_iter().for_each(|id| staging.kill9(id));
        staging.restart_all();
        let is_stored = |id| stored_peers(staging.node(id)).ends_with("4=unlisted-4");
        eventually("its address is gone", || staging.up().into_iter().all(is_stored));
    }
    assert_eq!(client.concern("duplicate_node"), None, "no copy has called");
}

#[test]
fn a_node_that_only_spells_all_addresses_otherwise_stays_a_member() {
    let mut cluster = start();
    let (held, id) = (grant(&cluster, 1, "before"), cluster.follower());
    let numbers = cluster.peers().to_owned();
    for (nth, peers) in (1..).zip([numbers.replace("127.0.0.1", "localhost"), numbers]) {
        assert!(cluster.stop(id, TIMEOUT).success());
        cluster.node_mut(id).set_flag("--peers", peers);
        cluster.restart(id);
        assert_eq!(grant(&cluster, id, &format!("after/{nth}")), held + nth);
    }
}

#[test]
fn a_member_that_was_down_during_two_moves_of_all_catches_up() {
    let mut cluster = start();
    let held = grant(&cluster, 1, "before");
    for nth in 1..=2 {
        cluster.up().into_iter().for_each(|id| cluster.kill9(id));
        cluster = cluster.copy();
        // The second start finds the new addresses stored.
        for _ in 0..2 {
            cluster.up().into_iter().for_each(|id| cluster.kill9(id));
            [1, 2].into_iter().for_each(|id| cluster.try_begin(id).expect("it starts"));
            let is_stored = |id| stored_peers(cluster.node(id)) == cluster.peers();
            eventually("the move is stored", || [1, 2].into_iter().all(is_stored));
        }
        assert_eq!(grant(&cluster, 1, &format!("after/{nth}")), held + nth);
    }
    cluster.restart(3);
    assert_eq!(grant(&cluster, 3, "last"), held + 3);
}

#[test]
fn all_nodes_move_at_once() {
    let mut cluster = start();
    let held = grant(&cluster, 1, "before");
    cluster.up().into_iter().for_each(|id| cluster.kill9(id));
    let mut moved = cluster.copy();
    moved.restart_all();
    assert_eq!(grant(&moved, 3, "after"), held + 1);
    eventually("the moves are stored", || stored_peers(moved.node(1)) == moved.peers());
}
