//! The values agree with what clients did, also across a change of leader.

use super::{GRANTS_USED, OLDEST_GRANT, RESOURCES, await_role, parse, scrape, text};
use crate::nodes;
use leasehold_harness::{Cluster, Value, ask, eventually, json, with};

const OLDEST_WAITER: &str = "leasehold_oldest_waiter_age_seconds";

fn wait(resource: &str, client: &str, wait_ms: u64) -> Value {
    with(ask(resource, client, 600_000), json!({"wait_ms": wait_ms}))
}

fn sum(cluster: &Cluster, series: &str) -> f64 {
    (1..=3).filter_map(|id| scrape(&mut cluster.client(id)).remove(series)).sum()
}

#[test]
fn events_count_once_and_ages_outlive_their_leader() {
    let cluster = nodes().flag("--client-waiters-max", 1).start(3);
    let (old, new) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(new);
    eventually("it knows the leader", || client.get("/v1/locks").status == 200);
    let kept = client.acquire(&wait("kept", "a", 0)).token();
    let first = client.acquire(&wait("pay/1", "a", 0)).token();
    let mut waiter = cluster.node(new).enqueue(&wait("pay/1", "b", 60_000), 1);
    client.acquire(&wait("pay/1", "c", 20)).problem(409, "wait_timeout");
    for _ in 0..100 {
        client.acquire(&wait("pay/1", "b", 60_000)).problem(429, "shed");
    }
    assert!(client.get("/v1/attention").ok().to_string().contains(r#""code":"shedding""#));
    eventually("the leader reports it too", || {
        let attention = cluster.client(old).get("/v1/attention").ok().to_string();
        attention.contains("The service shed 100 operations")
    });
    let shedding = r#"leasehold_attention{code="shedding",severity="warning"}"#;
    eventually("one node reports it", || sum(&cluster, shedding) == 1.0);
    eventually("two grants and a ticket", || sum(&cluster, GRANTS_USED) == 3.0);
    eventually("the waiter ages", || sum(&cluster, OLDEST_WAITER) > 2.0);
    client.let_go("pay/1", first);
    let second = waiter.finish().token();
    eventually("nobody waits", || sum(&cluster, OLDEST_WAITER) == 0.0);
    assert!(sum(&cluster, "leasehold_wait_seconds_sum") > 2.0);

    cluster.hand_over(Some(new));
    await_role(&mut client, true);
    assert!(scrape(&mut client)[OLDEST_GRANT] > 2.0);
    await_role(&mut cluster.client(old), false);
    client.let_go("kept", kept);
    client.let_go("pay/1", second);
    eventually("nothing is held", || sum(&cluster, OLDEST_GRANT) == 0.0);
    assert!(scrape(&mut client)["leasehold_hold_seconds_sum"] > 2.0);
    for (series, count) in [
        ("grants_issued_total", 3),
        (r#"grants_ended_total{how="released"}"#, 3),
        ("hold_seconds_count", 3),
        (r#"waits_ended_total{how="granted"}"#, 1),
        (r#"waits_ended_total{how="timed_out"}"#, 1),
        ("wait_seconds_count", 2),
        ("handover_seconds_count", 1),
        (r#"operations_total{outcome="ok"}"#, 6),
        (r#"operations_total{outcome="contention"}"#, 1),
        (r#"operations_total{outcome="shed"}"#, 100),
        (r#"shed_total{reason="client"}"#, 100),
        (r#"domain_shed_total{domain="pay",reason="client"}"#, 100),
        (r#"operation_seconds_count{operation="acquire"}"#, 3),
        (r#"operation_seconds_count{operation="release"}"#, 3),
        (r#"domain_acquire_seconds_count{domain="pay"}"#, 2),
    ] {
        assert_eq!(sum(&cluster, &format!("leasehold_{series}")), f64::from(count), "{series}");
    }
}

#[test]
fn any_node_names_the_longest_queue_and_the_oldest_grant() {
    let cluster = nodes().start(3);
    let node = cluster.node(cluster.follower());
    let mut client = node.client();
    eventually("it knows the leader", || client.get("/v1/locks").status == 200);
    assert_eq!(text(&mut client, RESOURCES), "");
    // An election has the oldest grant and the longest queue, and is no stuck lock.
    let candidate = |client, wait_ms| {
        with(wait("lead", client, wait_ms), json!({"metadata": {"leasehold.election": "true"}}))
    };
    client.acquire(&candidate("a", 0)).token();
    let _standbys = [("e", 1), ("f", 2), ("g", 3)]
        .map(|(client, length)| node.enqueue(&candidate(client, 60_000), length));
    eventually("the gauges are new", || sum(&cluster, GRANTS_USED) == 4.0);
    assert_eq!(sum(&cluster, OLDEST_GRANT), 0.0);
    for resource in [r#"old"\"#, "calm", "hot"] {
        client.acquire(&wait(resource, "a", 0)).token();
    }
    let _waiters = [("calm", "b", 1), ("hot", "c", 1), ("hot", "d", 2)]
        .map(|(resource, client, length)| node.enqueue(&wait(resource, client, 60_000), length));

    let top = parse(&text(&mut client, &format!("{RESOURCES}?limit=1")));
    let of = |family, name| top[&format!("leasehold_resource_{family}{{resource=\"{name}\"}}")];
    assert_eq!((top.len(), of("waiters", "hot")), (4, 2.0), "{top:?}");
    assert!(of("held_seconds", r#"old\"\\"#) > of("held_seconds", "hot"));
    eventually("the other locks count", || sum(&cluster, OLDEST_GRANT) > 0.0);
    client.get(&format!("{RESOURCES}?limit=101")).problem(400, "invalid_request");
}
