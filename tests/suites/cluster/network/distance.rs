//! What a round trip between the members costs, and what they say of it.

use std::time::Duration;

use leasehold_harness::process::client_of;
use leasehold_harness::{
    Random, Relays, Roaming, Stop, Value, ask, by_tier, eventually, json, leasehold_bin, with,
};

use super::{apart, status, wait_until_measured};
use crate::{TIMEOUT, nodes};

/// With a round trip for each, the last of these locks would expire before its turn.
#[test]
fn the_renewals_of_a_batch_share_their_round_trips() {
    let (cluster, _relays) = apart(150);
    let mut client = cluster.client(cluster.leader());
    let acquire = |nth| with(ask(&format!("r{nth}"), "a", 12_000), json!({"op": "acquire"}));
    let granted = client.batch(&(0..128).map(acquire).collect::<Vec<_>>());
    let of = |result: &Value, operation: &Value| {
        let grant = &result["grant"];
        with(operation.clone(), json!({"resource": grant["resource"], "token": grant["token"]}))
    };
    for each in [
        vec![json!({"op": "renew"})],
        vec![json!({"op": "renew", "ttl_ms": 11_000})],
        vec![json!({"op": "renew"}), json!({"op": "release"})],
    ] {
        let all = granted.iter().flat_map(|it| each.iter().map(move |operation| of(it, operation)));
        for result in client.batch(&all.collect::<Vec<_>>()) {
            assert_eq!(result["status"], 200, "{each:?}: {result}");
        }
    }
}

#[test]
fn renewals_behind_their_releases_share_their_round_trips_too() {
    let (cluster, _relays) = apart(150);
    let mut client = cluster.client(cluster.leader());
    let acquire = |nth| with(ask(&format!("r{nth}"), "a", 12_000), json!({"op": "acquire"}));
    let mut operations = Vec::new();
    for result in client.batch(&(0..128).map(acquire).collect::<Vec<_>>()) {
        let (resource, token) = (&result["grant"]["resource"], &result["grant"]["token"]);
        operations.extend(
            ["release", "renew"].map(|op| json!({"op": op, "resource": resource, "token": token})),
        );
    }
    for pair in client.batch(&operations).chunks(2) {
        assert_eq!([&pair[0]["status"], &pair[1]["status"]], [200, 410], "{pair:?}");
    }
}

#[test]
fn the_remaining_time_of_a_renewal_counts_from_the_end_of_its_batch() {
    const ROUND_TRIP_MS: u64 = 150;
    let (cluster, _relays) = apart(ROUND_TRIP_MS);
    let mut client = cluster.client(cluster.leader());
    let token = client.acquire(&ask("held", "a", 60_000)).token();
    let results = client.batch(&[
        json!({"op": "renew", "resource": "held", "token": token}),
        with(ask("new", "a", 60_000), json!({"op": "acquire"})),
    ]);
    let ms = |field: &str| results[0]["renewed"][field].as_u64().expect("it is renewed");
    // One round trip for the renewal, and one for the acquire.
    assert!(ms("valid_for_ms") - ms("remaining_ms") >= 2 * ROUND_TRIP_MS, "{results:?}");
}

#[test]
fn several_entries_travel_at_once_without_a_flag() {
    let (cluster, _relays) = apart(150);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    let mut clients: Vec<_> = (0..16).map(|_| cluster.client(leader)).collect();
    let mut observer = cluster.client(leader);
    let mut asked = 0;
    eventually("a second entry is on its way before the first is committed", || {
        let client = &mut clients[asked % 16];
        if asked >= 16 {
            client.finish().token();
        }
        client.begin_acquire(&ask(&format!("r{asked}"), "a", 60_000));
        asked += 1;
        // In this order, so that the difference errs on the low side.
        let sent = observer.metric("leasehold_batch_commands_count");
        sent >= observer.metric("leasehold_commit_seconds_count") + 2
    });
}

/// At a distance, the last entry of a busy follower is never one that it knows to be committed.
#[test]
fn a_restarted_follower_becomes_ready_while_the_writes_go_on() {
    const ROUND_TRIP_MS: u64 = 100;
    const WRITERS: u64 = 16;
    let (mut cluster, _relays) = apart(ROUND_TRIP_MS);
    wait_until_measured(&cluster);
    let leader = cluster.node(cluster.leader()).addr();
    let follower = cluster.follower();
    let stop = Stop::default();
    let write = |writer| {
        let mut client = Roaming::new(vec![leader]);
        let mut random = Random::new(writer);
        let request = with(ask("r", "a", 6_000), json!({"mode": "shared"}));
        // The pauses spread the entries over the round trip.
        while !stop.wait(Duration::from_millis(random.below(ROUND_TRIP_MS))) {
            client.post("/v1/acquire-lock", &request, TIMEOUT).expect("an answer");
        }
    };
    std::thread::scope(|scope| {
        let _stopping = stop.on_drop();
        for writer in 0..WRITERS {
            scope.spawn(move || write(writer));
        }
        for _ in 0..by_tier(4, 30) {
            cluster.kill9(follower);
            // It waits until the node is ready.
            cluster.restart(follower);
        }
    });
}

#[test]
fn members_say_when_the_distance_does_not_fit_their_profile() {
    let relays = Relays::start(3, Duration::from_millis(60));
    let cluster = nodes().behind(&relays).start(3);
    wait_until_measured(&cluster);
    assert!(status(&cluster, 1)["network"][2]["round_trip_us"].as_u64() >= Some(60_000));
    assert!(cluster.client(1).concern("round_trip_long").is_some());
    let shown = client_of(leasehold_bin(), cluster.node(1)).args(["cluster", "status"]).output();
    let shown = String::from_utf8(shown.expect("it runs").stdout).expect("text");
    assert!(shown.contains("ROUND TRIP") && shown.contains("--raft-profile wan"), "{shown}");

    relays.set_round_trip(Duration::from_millis(180));
    eventually("a member is unfit", || {
        status(&cluster, 1)["nodes"][2]["unfit"].to_string().contains("too far")
    });
}

/// Raft refuses entries while its last quorum is too old, and the leader offers them again.
#[test]
fn entries_that_raft_refuses_for_a_while_keep_their_order() {
    let relays = Relays::start(3, Duration::from_millis(100));
    let cluster =
        nodes().flag("--raft-profile", "wan").flag("--batch-max", 1).behind(&relays).start(3);
    wait_until_measured(&cluster);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    let first = client.acquire(&ask("first", "a", 60_000)).token();
    cluster.others(leader).into_iter().for_each(|id| cluster.node(id).freeze());
    // It fails when the quorum is too old.
    assert_eq!(client.renew("first", first).status, 503);

    let entries = || cluster.client(leader).metric("leasehold_batch_commands_count");
    let before = entries();
    let acquire = |nth| with(ask(&format!("r{nth}"), "a", 60_000), json!({"op": "acquire"}));
    client.begin("/v1/batch", &json!({"operations": (0..12).map(acquire).collect::<Vec<_>>()}));
    eventually("the first is offered", || entries() > before);
    // One follower makes a quorum. It must reach no voter, or it may be elected before it hears
    // the leader again.
    relays.refuse(leader);
    cluster.node(cluster.others(leader)[0]).thaw();
    let answer = client.finish().ok();
    for nth in 0..12 {
        assert_eq!(answer["results"][nth]["grant"]["token"], first + 1 + nth as u64, "{answer}");
    }
}
