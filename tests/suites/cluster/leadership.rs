//! Leader changes: the transfer before a stop, and a follower that loses its leader.

use std::path::Path;
use std::time::{Duration, Instant};

use leasehold_harness::{Cluster, Network, Server, ask, eventually, json, slow_sync, with, within};
use tempfile::TempDir;

use crate::nodes;

#[test]
fn a_leader_without_a_quorum_renews_nothing() {
    let cluster = nodes().start(3);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    let token = client.acquire(&ask("r", "a", 600_000)).token();
    cluster.others(leader).into_iter().for_each(|id| cluster.node(id).freeze());
    let answer = client.renew("r", token);
    assert_eq!(answer.status, 503, "{answer}");
}

#[test]
fn a_follower_without_a_quorum_says_so_in_its_log_and_to_probes() {
    let mut cluster = nodes().flag("--token-floor", 1_u64 << 50).start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    assert_eq!(client.acquire(&ask("r", "a", 600_000)).token(), (1 << 50) + 1);
    let short = client.acquire(&ask("s", "a", 500)).problem(400, "invalid_request");
    assert!(
        short["detail"].to_string().contains("from 1600 (the time of two elections"),
        "{short}"
    );

    let before = cluster.node(follower).read_log().len();
    let third = 6 - leader - follower;
    cluster.kill9(third);
    cluster.kill9(leader);
    let unready = within(Duration::from_secs(90), "it is not ready", || {
        Some(client.get("/readyz")).filter(|answer| answer.status == 503)
    });
    let why = unready.json()["detail"].to_string();
    assert!(why.contains("a leader") && why.contains("cannot reach 2 of"), "{why}");
    assert_eq!(cluster.node(follower).read_log()[before..].matches("leader lost").count(), 1);

    cluster.restart(third);
    eventually("it logs the next leader", || {
        cluster.node(follower).read_log()[before..].contains("the cluster has a leader")
    });
    cluster.leader();
    assert_eq!(client.lock("r")["holders"][0]["address"], "127.0.0.1");
}

/// The drain time, with slack for a loaded machine.
const DRAIN: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_follower_without_a_quorum_pauses_between_its_calls_to_dead_peers() {
    /// Several times what its pings and elections need. Without a pause it makes thousands.
    const CALLS_A_SECOND_MAX: f64 = 200.0;
    // With a network namespace of its own, the kernel counts only this node's connections.
    let network = Network::between(3);
    let mut cluster = nodes().on(&network).start(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let third = 6 - leader - follower;
    let logged_before = cluster.node(follower).read_log().len();
    let failed_before = failed_connections(cluster.node(follower));
    let began = Instant::now();

    cluster.kill9(third);
    cluster.kill9(leader);
    let node = cluster.node(follower);
    eventually("it has waited in vain for a leader", || {
        node.read_log()[logged_before..].contains("leader lost")
    });
    let failed = failed_connections(node) - failed_before;
    let allowed = CALLS_A_SECOND_MAX * began.elapsed().as_secs_f64();
    assert!(failed > 0 && (failed as f64) < allowed, "{failed} calls, and {allowed} are allowed");
}

/// The TCP connections that have failed to open in the network namespace of a node.
fn failed_connections(node: &Server) -> u64 {
    let path = format!("/proc/{}/net/snmp", node.pid());
    let counters = std::fs::read_to_string(path).expect("the node runs");
    let mut rows = counters.lines().filter(|line| line.starts_with("Tcp:"));
    let names = rows.next().expect("a row of names").split(' ');
    let values = rows.next().expect("a row of values").split(' ');
    let (_, failed) = names.zip(values).find(|(name, _)| *name == "AttemptFails").expect("a count");
    failed.parse().expect("a number")
}

#[test]
fn a_leader_that_is_stopped_has_an_heir_before_it_is_gone() {
    let mut cluster = nodes().start(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let mut client = cluster.client(leader);
    let held = client.acquire(&ask("r", "a", 600_000)).token();
    let waits = with(ask("r", "b", 600_000), json!({"wait_ms": 60_000, "request_id": "q"}));
    let mut waiter = cluster.node(leader).enqueue(&waits, 1);

    cluster.node(leader).begin_stop();
    waiter.finish().problem(503, "shutting_down");
    let status = cluster.node_mut(leader).finish_stop(DRAIN);
    assert!(status.success(), "{status}");
    // No retry: there is no election to wait for.
    let mut client = cluster.client(follower);
    assert!(client.acquire(&ask("s", "a", 60_000)).token() > held);
    assert_eq!(client.queue_length("r"), 1, "its place is kept");
    let mut waiter = cluster.client(follower);
    waiter.begin_acquire(&waits);
    client.let_go("r", held);
    assert!(waiter.finish().token() > held);
}

/// Three nodes whose followers need over a second to save a vote. That is longer than Raft's leader
/// waits for its successor.
fn with_slow_followers() -> (Cluster, u64, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let library = slow_sync(dir.path());
    let delay = |id: u64| dir.path().join(format!("delay-{id}"));
    let slow = (1..=3).fold(nodes(), |nodes, id| {
        nodes.with(id, "LD_PRELOAD", &library).with(id, "SLOW_SYNC_FILE", &delay(id))
    });
    let cluster = slow.start(3);
    let leader = cluster.leader();
    for id in cluster.others(leader) {
        std::fs::write(delay(id), "400").expect("a file");
    }
    (cluster, leader, dir)
}

#[test]
fn a_leader_that_is_stopped_does_not_stand_against_its_slow_successor() {
    let (mut cluster, leader, _dir) = with_slow_followers();
    assert!(cluster.stop(leader, DRAIN).success());
    let log = cluster.node(leader).read_log();
    assert!(log.contains("leadership was handed over"), "{log}");
}

#[test]
fn on_disks_that_have_become_slow_a_hand_over_takes_one_election() {
    let (mut cluster, leader, dir) = with_slow_followers();
    std::fs::write(dir.path().join(format!("delay-{leader}")), "400").expect("a file");
    let survivor = cluster.follower();
    let term =
        |cluster: &Cluster| cluster.client(survivor).get("/v1/cluster").ok()["term"].as_u64();
    for name in ["a", "b"] {
        cluster.client(leader).acquire(&ask(name, "a", 600_000)).token();
    }
    let before = term(&cluster).expect("a term");
    assert!(cluster.stop(leader, DRAIN).success());
    eventually("a lock is granted", || {
        cluster.client(survivor).acquire(&ask("c", "a", 600_000)).status != 503
    });
    assert_eq!(term(&cluster), Some(before + 1));
}

#[test]
fn a_transfer_waits_for_the_election_of_a_slow_successor() {
    let (cluster, leader, _dir) = with_slow_followers();
    let transferred = cluster.client(leader).post("/v1/cluster/transfer", &json!({})).ok();
    assert_ne!(transferred["leader"], leader);
    eventually("the audit log names the successor", || {
        let audit = cluster.client(leader).get("/v1/audit").json();
        audit["items"][0]["settings"] == json!({"leader": transferred["leader"]})
    });
}

#[test]
fn only_the_successor_is_told_of_a_hand_over() {
    // Under this profile, the other voter waits far longer than a hand-over takes.
    let nodes = nodes().flag("--raft-profile", "wan");
    let filter = Path::new("info,openraft=info");
    let cluster = (1..=3).fold(nodes, |it, id| it.with(id, "LEASEHOLD_LOG", filter)).start(3);
    cluster.hand_over(None);
    let successor = cluster.leader();
    for id in cluster.ids() {
        let was_told = cluster.node(id).read_log().contains("Transfer Leader from");
        assert_eq!(was_told, id == successor, "node {id}");
    }
}

#[test]
fn the_log_warns_of_a_dead_member_but_not_of_a_planned_hand_over() {
    // No busy machine takes as long for a hand-over as this profile waits for a leader.
    let mut cluster = nodes().flag("--raft-profile", "wan").start(3);
    cluster.hand_over(None);
    let leader = cluster.leader();
    for id in cluster.ids() {
        let log = cluster.node(id).read_log();
        assert!(!log.contains("leader lost") && !log.contains("no longer the leader"), "{log}");
    }

    let follower = cluster.follower();
    let heard = format!("leasehold_member_answered_timestamp_seconds{{member=\"{follower}\"");
    eventually("the leader has heard of the follower", || {
        cluster.client(leader).get("/metrics").to_string().contains(&heard)
    });
    let logged_before = cluster.node(leader).read_log().len();
    let has_logged = |cluster: &Cluster, what: &str| {
        cluster.node(leader).read_log()[logged_before..]
            .contains(&format!("{what} node={follower}"))
    };
    cluster.kill9(follower);
    eventually("it logs the death", || has_logged(&cluster, "a member is unreachable"));
    cluster.restart(follower);
    eventually("it logs the return", || has_logged(&cluster, "a member is reachable"));
}
