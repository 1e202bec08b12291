//! Connections that end, are refused, are forgotten, or drop what is large.

use std::time::{Duration, Instant};

use leasehold_harness::firewall::{Block, Connections, Port, Verdict};
use leasehold_harness::{
    Cluster, Network, Relays, Uplink, Value, ask, eventually, json, slow_sync, with,
};

use super::{EARLY_ELECTION, apart, assert_grants, has_logged, status, wait_until_measured};
use crate::nodes;

#[test]
fn a_killed_leader_is_replaced_without_a_time_out() {
    let (mut cluster, _relays) = apart(30);
    wait_until_measured(&cluster);
    cluster.kill9(cluster.leader());
    assert_grants(&cluster);
    assert!(has_logged(&cluster, EARLY_ELECTION));
}

#[test]
fn under_lan_a_frozen_leader_is_replaced_without_a_time_out_and_probes_are_told() {
    let cluster = nodes().start(3);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    let age_at = |id| {
        let age = cluster.client(id).get("/livez").header("leasehold-leader-age-ms")?.parse();
        Some(Duration::from_millis(age.expect("a number")))
    };
    let frozen_at = Instant::now();
    cluster.node(leader).freeze();
    for id in cluster.others(leader) {
        eventually("it tells of the change", || {
            age_at(id).is_some_and(|age| age < frozen_at.elapsed())
        });
    }
    assert!(has_logged(&cluster, EARLY_ELECTION));
}

#[test]
fn a_node_that_has_known_only_one_leader_tells_probes_of_no_change() {
    let (cluster, _relays) = apart(0);
    for id in cluster.ids() {
        assert_eq!(cluster.client(id).get("/livez").header("leasehold-leader-age-ms"), None);
    }
}

#[test]
fn a_leader_that_refuses_connections_and_is_heard_stays() {
    let (cluster, relays) = apart(0);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    let term = status(&cluster, leader)["term"].clone();
    relays.refuse(leader);
    for id in cluster.others(leader) {
        eventually("it is refused", || cluster.client(id).concern("members_unreachable").is_some());
    }
    cluster.client(leader).acquire(&ask("r", "a", 60_000)).token();
    assert_eq!(status(&cluster, leader)["term"], term);
    assert!(!has_logged(&cluster, EARLY_ELECTION));
}

#[test]
fn forgotten_connections_are_replaced_before_they_time_out() {
    let (cluster, relays) = apart(0);
    wait_until_measured(&cluster);
    let mut client = cluster.client(cluster.leader());
    relays.forget_connections();
    // Their time-out is 10 s, and no validity would be left after it.
    let grant = client.acquire(&ask("r", "a", 9_000));
    assert_eq!(client.renew("r", grant.token()).status, 200);
}

/// Its log entry does not fit into one packet.
fn large_acquire() -> Value {
    let metadata = json!({"metadata": {"a": "x".repeat(800), "b": "x".repeat(800)}});
    with(ask("large", "a", 60_000), metadata)
}

#[test]
fn a_leader_whose_entries_do_not_arrive_steps_down() {
    let relays = Relays::start(3, Duration::ZERO);
    let cluster = nodes().behind(&relays).start(3);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    cluster.others(leader).into_iter().for_each(|id| relays.drop_above(id, 1_450));
    let answer = cluster.client(leader).acquire(&large_acquire());
    assert_eq!(answer.status, 503, "{answer}");
    cluster.leader_among(&cluster.others(leader));
    assert_grants(&cluster);
    assert!(has_logged(&cluster, "Check the MTU"));
}

/// The voter that hears its heartbeats would not vote for the other, so only the leader can end this.
#[test]
#[ignore = "needs CAP_SYS_ADMIN, TUN"]
fn it_also_steps_down_if_it_cannot_ask_one_of_the_voters() {
    let dir = tempfile::tempdir().expect("a directory");
    let network = Network::between(3);
    let uplink = Uplink::of(&network, 1, dir.path());
    let cluster = nodes().on(&network).start(3);
    cluster.hand_over(Some(2));
    wait_until_measured(&cluster);
    // A new leader does not yet try a transfer for the cut alone, which would race with the stall.
    cluster.hand_over(Some(1));
    uplink.drop_above(1_000);
    network.cut(3, 1);
    let mut client = cluster.client(1);
    client.begin_acquire(&large_acquire());
    eventually("it steps down", || has_logged(&cluster, "Check the MTU"));
    cluster.leader_among(&[2, 3]);
    assert_grants(&cluster);
}

/// What a node has written to its log since its start. The gauge of the log index lags behind this.
fn written_bytes(cluster: &Cluster, id: u64) -> u64 {
    cluster.client(id).metric("leasehold_log_written_bytes_total")
}

/// A voter holds the oldest entry that is not committed, and yet that entry waits for a later one.
#[test]
fn it_also_steps_down_if_it_has_committed_nothing_since_its_election() {
    let (mut cluster, relays) = apart(80);
    cluster.hand_over(Some(1));
    wait_until_measured(&cluster);
    // This commit needs node 2. After one at this distance, a second entry does not wait for the first.
    cluster.node(3).freeze();
    cluster.client(1).acquire(&ask("first", "a", 60_000)).token();
    relays.drop_above(2, 1_450);
    relays.drop_above(3, 1_450);

    // The leader dies before it hears that node 2 has the small entry.
    relays.set_round_trip(Duration::from_secs(2));
    let mut clients = [cluster.client(1), cluster.client(1)];
    let before = written_bytes(&cluster, 2);
    clients[0].begin_acquire(&ask("small", "a", 60_000));
    eventually("node 2 has the small entry", || written_bytes(&cluster, 2) > before);
    let before = written_bytes(&cluster, 1);
    clients[1].begin_acquire(&large_acquire());
    eventually("the large entry is written", || written_bytes(&cluster, 1) > before + 1_450);
    cluster.kill9(1);

    // Without node 3, only the longest log can win. The winner writes an entry of its own.
    relays.set_round_trip(Duration::ZERO);
    cluster.try_begin(1).expect("it starts");
    eventually("node 1 is elected", || written_bytes(&cluster, 1) > 0);
    cluster.node(3).thaw();
    eventually("it steps down", || has_logged(&cluster, "Check the MTU"));
    assert_grants(&cluster);
}

/// The voter that is cut off would win, begin the snapshot again, and step down for the same reason.
#[test]
#[ignore = "needs CAP_SYS_ADMIN, nftables"]
fn it_stays_while_the_only_voter_that_it_reaches_takes_a_snapshot() {
    /// More than the log keeps behind a snapshot.
    const PURGING_INDEX: u64 = 1_600;
    /// At most 700 of these stay without a snapshot.
    const ENTRIES: u64 = PURGING_INDEX + 900;
    /// Twice what a leader needs to step down.
    const STALL_MS: u64 = 10_000;
    let dir = tempfile::tempdir().expect("a directory");
    let library = slow_sync(dir.path());
    let delay = dir.path().join("delay");
    let network = Network::between(3);
    let nodes = nodes().flag("--raft-profile", "wan").flag("--snapshot-log-bytes", 1 << 20);
    let nodes = nodes.with(3, "LD_PRELOAD", &library).with(3, "SLOW_SYNC_FILE", &delay);
    let cluster = nodes.on(&network).start(3);
    cluster.hand_over(Some(1));
    // Behind a cut, entries would wait in the open connections and keep its disk busy afterwards.
    let reset = Block { port: Port::Peer, verdict: Verdict::Refuse, connections: Connections::All };
    network.block(1, 3, reset);
    network.block(2, 3, reset);
    let mut client = cluster.client(1);
    for number in 0..ENTRIES {
        client.acquire(&with(large_acquire(), json!({"resource": format!("r{number}")}))).token();
    }
    eventually("the log is purged", || client.metric("leasehold_snapshot_index") > PURGING_INDEX);

    // A snapshot needs several syncs, so it outlasts the stall that the test waits for.
    std::fs::write(&delay, STALL_MS.to_string()).expect("a file");
    network.heal();
    let mut slow = cluster.client(3);
    eventually("node 3 follows again", || slow.concern("no_leader").is_none());
    network.cut(1, 2);
    client.begin_acquire(&ask("r", "a", 60_000));
    eventually("the commit has stalled for long", || {
        assert!(!has_logged(&cluster, "Check the MTU"));
        let stall = cluster.client(1).concern("commit_stalled");
        stall.and_then(|it| it["value"].as_u64()) >= Some(STALL_MS)
    });
    std::fs::remove_file(&delay).expect("it is there");
    assert_grants(&cluster);
}

#[test]
fn where_all_disks_are_slow_the_leader_says_so_and_stays() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = slow_sync(dir.path());
    let delay = dir.path().join("delay");
    let slow = (1..=3).fold(nodes().flag("--raft-profile", "wan"), |nodes, id| {
        nodes.with(id, "LD_PRELOAD", &library).with(id, "SLOW_SYNC_FILE", &delay)
    });
    let cluster = slow.start(3);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    std::fs::write(&delay, "5000").expect("a file");
    let mut client = cluster.client(leader);
    client.begin_acquire(&ask("r", "a", 60_000));
    eventually("it is reported", || cluster.client(leader).concern("commit_stalled").is_some());
    std::fs::remove_file(&delay).expect("it is there");
    client.finish().token();
    assert!(!has_logged(&cluster, "stepping down"));
}

#[test]
fn a_node_without_a_leader_makes_its_client_dial_again() {
    let mut cluster = nodes().start(3);
    let follower = cluster.follower();
    cluster.others(follower).into_iter().for_each(|id| cluster.kill9(id));
    eventually("it has no leader", || cluster.client(follower).concern("no_leader").is_some());
    let answer = cluster.client(follower).acquire(&ask("r", "a", 60_000));
    answer.problem(503, "no_leader");
    assert_eq!(answer.header("connection"), Some("close"));
}
