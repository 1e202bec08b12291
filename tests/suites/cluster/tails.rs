//! Members that have lost the end of their log, or cannot tell whether they have.

use std::time::Duration;

use leasehold_harness::process::client_of;
use leasehold_harness::{
    Cluster, Files, Relays, Roaming, Server, Value, ask, eventually, json, leasehold_bin,
    slow_sync, within,
};

use crate::TIMEOUT;
use crate::membership::empty;

const TTL_MS: u64 = 600_000;

/// Without the jump, the next token shows that no grant was lost or added.
fn nodes() -> leasehold_harness::Nodes {
    crate::nodes().flag("--token-jump", "off")
}

fn start() -> Cluster {
    let cluster = nodes().flag("--reserve-bytes", 0).start(3);
    cluster.hand_over(Some(1));
    grant(&cluster, "kept");
    cluster
}

fn post(cluster: &Cluster, path: &str, body: &Value) -> leasehold_harness::Response {
    Roaming::new(cluster.addresses()).post(path, body, TIMEOUT).expect("it serves")
}

/// Returns when every running node has synced the grant.
fn grant(cluster: &Cluster, resource: &str) -> u64 {
    let token = post(cluster, "/v1/acquire-lock", &ask(resource, "a", TTL_MS)).token();
    for id in cluster.up() {
        let has = || stale_holder(cluster.node(id), resource) == token;
        eventually("it has the grant", has);
    }
    token
}

fn stale_holder(node: &Server, resource: &str) -> Value {
    let lock = node.client().get(&format!("/v1/lock?resource={resource}&consistency=stale"));
    lock.json()["holders"][0]["token"].clone()
}

fn files(cluster: &Cluster, id: u64) -> Files {
    Files::read(cluster.node(id).data_dir())
}

/// Kills a node and damages the grant of `lost`. With `synced`, it is a power cut that leaves the
/// watermark of those files.
fn damage(cluster: &mut Cluster, id: u64, synced: Option<&Files>) {
    let dir = cluster.node(id).data_dir().to_owned();
    eventually("it is in the log", || {
        files(cluster, id).file("log.wal").windows(4).any(|it| it == b"lost")
    });
    cluster.kill9(id);
    let mut files = Files::read(&dir);
    synced.inspect(|synced| files.take("watermark", synced));
    files.flip_in_log("lost");
    files.put(&dir);
}

fn status(node: &Server) -> String {
    let output =
        client_of(leasehold_bin(), node).args(["cluster", "status"]).output().expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_follower_whose_log_went_back_is_refilled_by_the_same_leader() {
    let mut cluster = start();
    let older = files(&cluster, 2);
    let lost = grant(&cluster, "lost");
    let term = cluster.client(1).get("/v1/cluster").ok()["term"].clone();
    damage(&mut cluster, 2, None);
    cluster.restart(2);
    assert_eq!(stale_holder(cluster.node(2), "lost"), lost);
    cluster.kill9(2);
    older.put(cluster.node(2).data_dir());
    cluster.restart(2);

    cluster.kill9(3);
    assert_eq!(grant(&cluster, "next"), lost + 1);
    assert_eq!(cluster.client(1).get("/v1/cluster").ok()["term"], term);
}

#[test]
fn a_member_in_doubt_elects_a_candidate_that_has_what_it_lost() {
    let mut cluster = start();
    let lost = grant(&cluster, "lost");
    damage(&mut cluster, 2, None);
    cluster.kill9(1);
    cluster.restart(2);
    assert_eq!(cluster.leader(), 3);
    assert_eq!(grant(&cluster, "next"), lost + 1);
}

#[test]
fn a_member_in_doubt_is_not_counted_and_waits_for_the_node_that_has_the_grant() {
    for is_power_cut in [false, true] {
        let mut cluster = start();
        cluster.kill9(3);
        let synced = files(&cluster, 2);
        let lost = grant(&cluster, "lost");
        damage(&mut cluster, 2, is_power_cut.then_some(&synced));
        cluster.kill9(1);
        [2, 3].into_iter().for_each(|id| cluster.try_begin(id).expect("it starts"));
        eventually("it says what it waits for", || {
            cluster.node(2).read_log().contains("Start the nodes [1]")
        });
        let said = status(cluster.node(3));
        let count = "2 of 3 voters are reachable, 1 of them healthy, and a quorum needs 2";
        assert!(said.contains(count), "{said}");
        let concern = cluster.client(3).concern("members_unfit").expect("it is reported");
        assert!(
            concern["message"].to_string().contains("Node 2 is reachable, but the end"),
            "{concern}"
        );

        cluster.restart(1);
        assert_eq!(grant(&cluster, "next"), lost + 1);
        assert!(cluster.up().into_iter().all(|id| stale_holder(cluster.node(id), "lost") == lost));
        eventually("it counts again", || status(cluster.node(3)).contains("1 more may fail"));
    }
}

#[test]
fn a_member_in_doubt_does_not_stand_when_it_sees_the_leader_die() {
    let relays = Relays::start(3, Duration::ZERO);
    let nodes = nodes().flag("--reserve-bytes", 0).flag("--raft-profile", "wan");
    let mut cluster = nodes.behind(&relays).start(3);
    cluster.hand_over(Some(1));
    grant(&cluster, "kept");
    relays.refuse(3);
    let lost = cluster.client(1).acquire(&ask("lost", "a", TTL_MS)).token();
    damage(&mut cluster, 2, None);
    relays.refuse(2);
    cluster.try_begin(2).expect("it starts");
    let has_round_trip = |cluster: &Cluster, id: u64| {
        let status = cluster.client(id).get("/v1/cluster").ok();
        let members = status["network"].as_array().expect("a list");
        members.iter().any(|it| it["id"] == id && it["round_trip_us"].is_u64())
    };
    eventually("it reaches the leader, which cannot refill it", || has_round_trip(&cluster, 2));

    cluster.kill9(1);
    [2, 3].into_iter().for_each(|id| relays.admit(id));
    // An election that must not happen has no event. It would be tried four times a second.
    std::thread::sleep(Duration::from_secs(2));
    cluster.restart(1);
    assert_eq!(grant(&cluster, "next"), lost + 1);
}

#[test]
fn a_leader_that_never_stopped_vouches_for_a_torn_follower_while_the_third_is_away() {
    let mut cluster = start();
    cluster.kill9(3);
    let synced = files(&cluster, 2);
    let lost = grant(&cluster, "lost");
    damage(&mut cluster, 2, Some(&synced));
    eventually("it steps down", || cluster.client(1).metric("leasehold_leading") == 0);
    cluster.restart(2);
    assert_eq!(grant(&cluster, "next"), lost + 1);
}

#[test]
fn a_follower_whose_disk_hangs_is_not_counted_and_protects_the_others_from_removal() {
    let home = tempfile::tempdir().expect("a directory");
    let (library, delay) = (slow_sync(home.path()), home.path().join("delay"));
    let cluster =
        nodes().with(3, "LD_PRELOAD", &library).with(3, "SLOW_SYNC_FILE", &delay).start(3);
    cluster.hand_over(Some(1));
    std::fs::write(&delay, "600000").expect("it can be written");
    post(&cluster, "/v1/acquire-lock", &ask("r", "a", TTL_MS)).token();
    eventually("it is named", || status(cluster.node(1)).contains("disk has stalled"));
    assert!(status(cluster.node(1)).contains("2 of them healthy, 0 more may fail"));
    post(&cluster, "/v1/cluster/remove", &json!({"id": 2})).problem(409, "conflict");
}

#[test]
fn a_write_that_no_quorum_can_have_had_costs_nothing() {
    let mut cluster = start();
    let (kept, synced) = (grant(&cluster, "other"), files(&cluster, 1));
    [2, 3].into_iter().for_each(|id| cluster.kill9(id));
    let mut client = cluster.client(1);
    client.begin_acquire(&ask("lost", "a", TTL_MS));
    damage(&mut cluster, 1, Some(&synced));
    cluster.restart_all();
    assert_eq!(grant(&cluster, "next"), kept + 1);
}

#[test]
fn when_no_member_has_the_end_they_jump_their_tokens_and_hold() {
    for is_power_cut in [false, true] {
        let mut cluster = start();
        let synced = [1, 2, 3].map(|id| files(&cluster, id));
        let lost = grant(&cluster, "lost");
        if !is_power_cut {
            // The history is then ahead of every log.
            for id in cluster.up() {
                let mut client = cluster.client(id);
                let index =
                    cluster.client(1).get("/v1/cluster").ok()["nodes"][0]["log_index"].as_u64();
                eventually("the history is written", || {
                    Some(client.metric("leasehold_history_durable_index")) >= index
                });
            }
        }
        cluster.up().into_iter().for_each(|id| cluster.node(id).freeze());
        for (id, synced) in (1..).zip(&synced) {
            damage(&mut cluster, id, is_power_cut.then_some(synced));
        }
        cluster.restart_all();
        // The hold outlasts its leader.
        let first = cluster.leader();
        cluster.kill9(first);
        let mut client = cluster.client(cluster.leader());
        let refusal = client.acquire(&ask("lost", "b", TTL_MS)).problem(503, "not_ready");
        assert!(refusal["retry_after_ms"].as_u64() > Some(TTL_MS / 2), "{refusal}");
        assert_eq!(client.holders("kept").len(), 1);

        post(&cluster, "/v1/cluster/lift-hold", &json!({"reason": "all stopped"})).ok();
        let token = grant(&cluster, "lost");
        assert!(token > lost + 1, "{token}");
        client.let_go("lost", token);
        assert_eq!(client.list("grants", 10, "&resource=lost")[0]["token"], token);
        let pause = client.list("audit", 2, "").remove(1);
        assert_eq!(pause["action"], "hold");
        let floor = pause["settings"]["token_floor"].as_u64().expect("it is recorded");
        assert!((lost..token).contains(&floor), "{pause}");
    }
}

#[test]
fn a_witness_that_returns_too_late_stops_instead_of_naming_another_holder() {
    let mut cluster = start();
    cluster.kill9(3);
    let older = files(&cluster, 2);
    let lost = grant(&cluster, "lost");
    // A later entry carries the commit of the grant into the log of the witness.
    grant(&cluster, "later");
    [1, 2].into_iter().for_each(|id| cluster.kill9(id));
    older.put(cluster.node(2).data_dir());
    [2, 3].into_iter().for_each(|id| cluster.try_begin(id).expect("it starts"));
    assert_eq!(grant(&cluster, "lost"), lost, "no running node can know");

    for _ in 0..2 {
        let refused = cluster.node_mut(1).try_restart().expect_err("it contradicts the others");
        assert_eq!(refused.status.code(), Some(80), "{refused:?}");
        assert!(refused.output.contains("have lost acknowledged writes"), "{refused:?}");
    }
}

#[test]
fn a_copy_from_the_days_of_one_node_does_not_lead_beside_its_cluster() {
    let (first, at) = empty(1);
    let mut first = first.flag("--peers", format!("1={at}")).start();
    first.client().acquire(&ask("kept", "a", TTL_MS)).token();
    let alone = Files::read(first.data_dir());
    let others = [2, 3].map(|id| {
        let node = empty(id).0.flag("--join", first.url()).start();
        eventually("it votes", || {
            first.client().post("/v1/cluster/promote", &json!({"id": id})).status == 200
        });
        node
    });
    let held = first.client().acquire(&ask("lost", "a", TTL_MS)).token();
    first.kill9();
    let mut roaming = Roaming::new(others.iter().map(Server::addr).collect());
    roaming.post("/v1/acquire-lock", &ask("next", "a", TTL_MS), TIMEOUT).expect("two serve");

    alone.put(first.data_dir());
    first.restart();
    let answer = within(TIMEOUT, "it serves", || {
        Some(first.client().acquire(&ask("lost", "b", TTL_MS))).filter(|it| it.status != 503)
    });
    assert_eq!(answer.problem(409, "held")["holders"][0]["token"], held);
}
