//! A rule holds for the whole wait.

use leasehold_harness::{Client, Value, ask, enforced, json, with};

use super::{TTL_MS, plain};

fn waiter(name: &str, more: Value) -> Value {
    with(with(ask("pay/x", name, TTL_MS), json!({"wait_ms": 60_000})), more)
}

fn freeze(client: &mut Client, window: &str) {
    let settings = json!({"maintenance": [window], "exempt_metadata": ["ticket=INC-*"]});
    client.enforce("freeze", "hours", "pay/**", settings);
}

#[test]
fn a_freeze_stops_those_who_queued_before_it() {
    let server = crate::server();
    let mut client = server.client();
    let held = client.acquire(&plain("pay/x")).token();
    let stopped = [json!({}), json!({"request_id": "r", "keep_place": true})];
    let mut stopped: Vec<_> = (1..)
        .zip(stopped)
        .map(|(n, more)| server.enqueue(&waiter(&format!("w{n}"), more), n))
        .collect();
    let mut exempt = server.enqueue(&waiter("sre", json!({"metadata": {"ticket": "INC-8"}})), 3);
    freeze(&mut client, "00:00-24:00");
    client.let_go("pay/x", held);
    for one in &mut stopped {
        let problem = one.finish().problem(403, "policy_denied");
        assert_eq!(
            (&problem["policy"], &problem["reason_code"]),
            (&json!("hours"), &json!("maintenance"))
        );
    }
    let token = exempt.finish().token();
    assert_eq!(client.holders("pay/x"), [token]);
}

#[test]
fn each_part_of_a_long_wait_is_evaluated() {
    let server = crate::configured().flag("--claim-window-ms", crate::HOUR_MS).start();
    let mut client = server.client();
    client.acquire(&plain("pay/x")).token();
    let part = waiter("w", json!({"request_id": "r", "keep_place": true, "wait_ms": 1}));
    // A waiter is not shed, and does not count against its own quota.
    client.enforce("quota", "client-quota", "pay/**", json!({"max_held": 1}));
    client.enforce("load", "load-shedding", "pay/**", json!({"max_queue_depth": 1}));
    for _ in 0..2 {
        client.acquire(&part).problem(409, "wait_timeout");
        assert_eq!(client.queue_length("pay/x"), 1);
    }
    freeze(&mut client, "00:00-24:00");
    client.acquire(&part).problem(403, "policy_denied");
    assert_eq!(client.queue_length("pay/x"), 0);
    assert_eq!(
        client.get("/metrics").total("leasehold_waits_ended_total", &[("how", "denied")]),
        1
    );
}

#[test]
fn a_new_binding_shortens_a_wait_and_one_in_shadow_does_not() {
    let server = crate::server();
    let mut client = server.client();
    client.acquire(&plain("pay/x")).token();
    let mut waiting =
        server.enqueue(&waiter("w", json!({"request_id": "r", "keep_place": true})), 1);
    let rule = enforced("ttl-limits", "pay/**", json!({"max_wait_ms": 50}));
    client.bind("short", &with(rule.clone(), json!({"mode": "shadow"}))).ok();
    assert_eq!(client.queue_length("pay/x"), 1);
    client.bind("short", &rule).ok();
    assert_eq!(waiting.finish().problem(409, "wait_timeout")["policy"], "ttl-limits");
    assert_eq!(client.queue_length("pay/x"), 0);
}

#[test]
fn a_lowered_quota_does_not_refuse_each_waiter_for_the_others() {
    let server = crate::server();
    let mut client = server.client();
    let held = client.acquire(&plain("pay/x")).token();
    let mut waiting = [1, 2, 3].map(|n| server.enqueue(&waiter("w", json!({"mode": "shared"})), n));
    client.enforce("quota", "client-quota", "pay/**", json!({"max_held": 3, "max_queued": 1}));
    client.let_go("pay/x", held);
    assert_eq!(waiting.each_mut().map(|one| one.finish().status), [200; 3]);
}

#[test]
#[ignore = "needs example policies"]
fn a_waiter_keeps_its_place_while_its_policy_fails() {
    let server = crate::server();
    let mut client = server.client();
    client.acquire(&plain("pay/x")).token();
    let asked = waiter("w", json!({"request_id": "r", "keep_place": true}));
    let mut waiting = server.enqueue(&asked, 1);
    client.push("hostile");
    client.enforce("evil", "hostile", "pay/**", json!({"does": "trap"}));
    waiting.finish().problem(503, "policy_unavailable");
    assert_eq!(client.queue_length("pay/x"), 1);
    let other = with(asked, json!({"metadata": {"ticket": "INC-1"}}));
    client.acquire(&other).problem(422, "request_id_reused");
}
