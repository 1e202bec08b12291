//! Short silences of nodes, and the staleness that reads report.

use std::time::{Duration, Instant};

use leasehold_harness::{
    Client, Cluster, Network, Response, ask, by_tier, eventually, json, with, within,
};

use crate::{TIMEOUT, nodes};

/// The leader lease of the `wan` profile, which is longer than scheduling delays.
const LEASE: Duration = Duration::from_secs(3);
/// An immediate refusal would arrive within this time.
const REFUSED_WITHIN: Duration = Duration::from_millis(300);
/// A slow machine may miss the window in some attempts.
const ATTEMPTS: usize = 10;

/// The staleness at which a forwarding session has timed out. Staleness can exceed the leader's
/// silence by three heartbeats.
const LOST: Duration = Duration::from_millis(3_000);

/// How long the follower is frozen.
const STOOD_STILL: Duration = Duration::from_secs(1);
const STALE_READS: usize = 64;
const PAGE: usize = 500;
const ASK_STALE: &str = "GET /v1/locks?prefix=late&limit=1000&consistency=stale HTTP/1.1\r\n\
    Host: localhost\r\n\r\n";

/// The follower forwards the request again, and the leader recognises its id.
#[test]
fn a_wait_through_another_node_outlives_a_moment_without_its_leader() {
    let mut cluster = nodes().flag("--raft-profile", "wan").start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // Without the third node, no other leader is elected.
    cluster.kill9(6 - leader - follower);
    let mut client = cluster.client(leader);
    let held = client.acquire(&ask("q", "a", 60_000)).token();
    let waits = with(ask("q", "b", 60_000), json!({"wait_ms": 60_000, "request_id": "b"}));
    let mut waiter = cluster.node(follower).enqueue(&waits, 1);

    cluster.node(leader).freeze();
    let mut beside = cluster.client(follower);
    eventually("the leader is lost", || silent_for(&mut beside) > LOST || waiter.has_answer());
    cluster.node(leader).thaw();
    client.let_go("q", held);
    assert!(waiter.finish().token() > held);
}

/// Heartbeats buffered during a freeze must not reset the staleness.
#[test]
fn a_node_that_stood_still_is_not_younger_than_what_it_lacks() {
    let cluster = nodes().start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(leader);
    let mut stale = cluster.client(follower);
    stale.get("/v1/locks?consistency=stale").ok();
    // A large page is slow to render, so the node receives heartbeats meanwhile.
    client.acquire_all((0..PAGE).map(|nth| format!("late/page/{nth}")), "a", 600_000);
    let mut lacked = 0;
    for attempt in 0..ATTEMPTS {
        let resource = format!("late/{attempt}");
        cluster.node(follower).freeze();
        stale.send(ASK_STALE.repeat(STALE_READS).as_bytes()).expect("its socket takes them");
        client.acquire(&ask(&resource, "a", 60_000)).token();
        let written_at = Instant::now();
        while written_at.elapsed() < STOOD_STILL {
            let token = client.acquire(&ask("other", "a", 60_000)).token();
            client.let_go("other", token);
        }
        let without_it = written_at.elapsed();
        cluster.node(follower).thaw();
        for _ in 0..STALE_READS {
            let answer = stale.read().expect("it goes on");
            let page = answer.ok();
            let items = page["items"].as_array().expect("a page");
            if items.iter().all(|lock| lock["resource"] != *resource) {
                lacked += 1;
                assert!(
                    age(&answer) >= without_it,
                    "{without_it:?} without it: {:?}",
                    age(&answer)
                );
            }
        }
        if lacked > 0 && attempt + 1 >= by_tier(3, ATTEMPTS) {
            break;
        }
        eventually("it is up to date", || silent_for(&mut stale) < STOOD_STILL);
    }
    assert!(lacked > 0, "none of the answers was old");
}

/// A deposed leader sends heartbeats until it notices that it has no quorum.
#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn who_hears_a_leader_of_the_past_is_not_younger_than_what_it_lacks() {
    let network = Network::between(5);
    let cluster = nodes().on(&network).start(5);
    let (past, beside) = (cluster.leader(), cluster.follower());
    let others: Vec<u64> =
        cluster.up().into_iter().filter(|id| ![past, beside].contains(id)).collect();
    for (one, other) in
        [past, beside].iter().flat_map(|one| others.iter().map(move |id| (*one, *id)))
    {
        network.cut(one, other);
        network.cut(other, one);
    }
    cluster.node(past).freeze();
    let leader = cluster.leader_among(&others);
    let mut client = cluster.client(leader);
    within(TIMEOUT, "the next leader grants", || {
        (client.acquire(&ask("late", "a", 60_000)).status == 200).then_some(())
    });
    let written_at = Instant::now();
    let mut stale = cluster.client(beside);
    stale.get("/v1/locks?consistency=stale").ok();
    let mut old = cluster.client(past);
    cluster.node(past).thaw();
    let mut speaks = true;
    while std::mem::replace(&mut speaks, old.metric("leasehold_leading") == 1) {
        let without_it = written_at.elapsed();
        let answer = stale.get("/v1/locks?prefix=late&consistency=stale");
        assert!(answer.ok()["items"].as_array().is_some_and(Vec::is_empty), "{answer}");
        assert!(age(&answer) >= without_it, "{without_it:?} without it: {answer}");
    }
    network.heal();
    within(TIMEOUT, "it hears of it", || {
        let answer = stale.get("/v1/locks?prefix=late&consistency=stale");
        answer.ok()["items"].as_array().is_some_and(|items| !items.is_empty()).then_some(())
    });
}

#[test]
fn a_lease_that_has_run_out_is_waited_for_while_the_term_lasts() {
    let cluster = nodes().flag("--raft-profile", "wan").start(3);
    assert!(
        (0..ATTEMPTS).any(|attempt| was_waited_for(&cluster, &format!("r/{attempt}"))),
        "no leader kept its term over {LEASE:?} of silence in {ATTEMPTS} attempts"
    );
}

/// Returns whether the leader kept its term. If so, asserts that it granted the pending acquire.
fn was_waited_for(cluster: &Cluster, resource: &str) -> bool {
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    let led = term(&mut client);
    let followers = cluster.others(leader);
    followers.iter().for_each(|id| cluster.node(*id).freeze());
    eventually("the lease has run out", || silent_for(&mut client) > LEASE);
    let mut asking = cluster.client(leader);
    asking.begin_acquire(&ask(resource, "a", 60_000));
    let asked_at = silent_for(&mut client);
    eventually("a refusal would be there", || {
        asking.has_answer() || silent_for(&mut client) > asked_at + REFUSED_WITHIN
    });
    followers.iter().for_each(|id| cluster.node(*id).thaw());
    let answer = asking.finish();
    if cluster.leader() != leader || term(&mut client) != led {
        return false;
    }
    assert_eq!(answer.status, 200, "it led all the time: {answer}");
    true
}

/// A node's staleness. On a leader, this is the time since the last quorum.
fn silent_for(client: &mut Client) -> Duration {
    age(&client.get("/v1/locks?consistency=stale"))
}

fn age(answer: &Response) -> Duration {
    let age = answer.header("leasehold-age-ms").and_then(|age| age.parse().ok());
    Duration::from_millis(age.unwrap_or_else(|| panic!("an age: {answer}")))
}

fn term(client: &mut Client) -> u64 {
    let mut term = None;
    eventually("the cluster is described", || {
        let answer = client.get("/v1/cluster");
        term = (answer.status == 200).then(|| answer.json()["term"].as_u64()).flatten();
        term.is_some()
    });
    term.expect("a term")
}
