//! Followers forward requests, so clients need not know the leader.

use std::time::Duration;

use leasehold_harness::{ask, eventually, json, with};

use crate::nodes;

#[test]
fn a_node_that_does_not_lead_passes_everything_on() {
    let cluster = nodes().start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    let answer = client.acquire(&ask("pay/1", "a", 30_000));
    assert_eq!(answer.header("leasehold-leader"), Some(&*leader.to_string()), "{answer}");
    let token = answer.token();
    assert_eq!(cluster.client(leader).holders("pay/1"), [token]);
    assert_eq!(client.holders("pay/1"), [token]);
    let refused = client.acquire(&ask("pay/1", "b", 30_000));
    assert_eq!((refused.status, &refused.json()["code"]), (409, &json!("held")), "{refused}");
    assert!(refused.json()["holders"][0]["expires_in_ms"].as_u64() > Some(0), "{refused}");
    let renewed = client.renew("pay/1", token);
    assert!(renewed.valid_for() > Duration::from_secs(20), "{renewed}");
    client.let_go("pay/1", token);
    let malformed = client.post("/v1/acquire-lock", &json!({"resource": "a", "ttl": 1}));
    assert_eq!(malformed.status, 400, "{malformed}");
}

#[test]
fn a_wait_through_another_node_ends_with_a_grant_or_with_its_connection() {
    let cluster = nodes().start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut holder = cluster.client(leader);
    let first = holder.acquire(&ask("q", "a", 60_000)).token();
    let wait = |who: &str| with(ask("q", who, 60_000), json!({"wait_ms": 60_000}));
    let gone = cluster.node(follower).enqueue(&wait("b"), 1);
    let mut stays = cluster.node(follower).enqueue(&wait("c"), 2);
    drop(gone);
    eventually("who hung up has left", || holder.queue_length("q") == 1);
    holder.let_go("q", first);
    let granted = stays.finish();
    assert!(granted.token() > first, "{granted}");
    assert_eq!(granted.ok()["client_id"], "c");
}
