//! A node keeps memory and connections for its holders. `tests/suites/memory` has real limits.

use leasehold_harness::{Value, ask, eventually, json, with};

use crate::{HOUR_MS, configured};

fn release(resource: &Value, token: &Value) -> Value {
    json!({"op": "release", "resource": resource, "token": token})
}

#[test]
fn a_node_short_of_memory_refuses_only_what_is_new_and_grants_again_afterwards() {
    let server = configured().flag("--memory-max-bytes", 64 << 20).start();
    // A node that is very short of memory closes each connection after its answer.
    let client = || server.client();
    let held = with(ask("held", "holder", HOUR_MS), json!({"request_id": "1"}));
    let token = client().acquire(&held).token();
    let spare = client().acquire(&ask("spare", "holder", HOUR_MS)).token();
    let large = |nth: usize| {
        let more = json!({"op": "acquire", "metadata": {"note": "x".repeat(4_000)}});
        with(ask(&format!("flood/{nth}"), "flood", HOUR_MS), more)
    };
    let mut releases = Vec::new();
    let mut asked = 0;
    // The use wavers, so each step is tried until it has met the shortage.
    let mut flood_until = |what: &str, is_met: &mut dyn FnMut() -> bool| {
        while !is_met() {
            assert!(asked < 20_000, "80 MB were asked for, and {what} is missing");
            let operations: Vec<_> = (asked..asked + 50).map(large).collect();
            asked += operations.len();
            let results = client().batch(&operations);
            let grants = results.iter().filter_map(|result| result.get("grant"));
            releases.extend(grants.map(|grant| release(&grant["resource"], &grant["token"])));
        }
    };

    flood_until("the concern", &mut || client().concern("memory_max_bytes").is_some());
    assert_eq!(client().metric(r#"leasehold_bound_refusals_total{bound="memory"}"#), 0);
    flood_until("a refused lease", &mut || {
        let lease = json!({"client_id": "new", "ttl_ms": HOUR_MS});
        client().post("/v1/leases", &lease).status == 429
    });
    flood_until("a refused acquire", &mut || {
        let results = client().batch(&[
            with(ask("held", "new", HOUR_MS), json!({"op": "acquire"})),
            with(held.clone(), json!({"op": "acquire"})),
            json!({"op": "renew", "resource": "held", "token": token}),
            release(&json!("spare"), &json!(spare)),
        ]);
        assert!(results[1..].iter().all(|result| result["status"] == 200), "{results:?}");
        results[0]["problem"]["reason"] == "capacity"
    });
    assert_eq!(client().acquire(&with(held, json!({"wait_ms": 1_000}))).token(), token);
    let withdrawal = json!({"resource": "held", "client_id": "holder", "request_id": "1"});
    client().post("/v1/withdraw", &withdrawal).ok();

    for operations in releases.chunks(256) {
        assert!(client().batch(operations).iter().all(|result| result["status"] == 200));
    }
    eventually("it grants again", || client().acquire(&ask("after", "new", HOUR_MS)).status == 200);
}

#[test]
fn a_node_finds_a_memory_limit_without_a_setting_and_logs_it() {
    let server = configured().start();
    let max = server.client().metric(r#"leasehold_bound_max{bound="memory_max_bytes"}"#);
    assert!(max > 64 << 20, "{max}");
    assert!(server.read_log().contains("memory_limit_bytes="));
}

#[test]
fn new_waiters_leave_an_eighth_of_the_connections_to_others() {
    let server = configured().flag("--connections-max", 40).start();
    let mut holder = server.client();
    holder.acquire(&ask("r", "holder", HOUR_MS)).token();
    let waiter = |nth: usize, wait_ms: u64| {
        with(ask("r", "w", HOUR_MS), json!({"request_id": nth.to_string(), "wait_ms": wait_ms}))
    };
    let mut waiters: Vec<_> = (0..35).map(|_| server.client()).collect();
    for (nth, client) in waiters.iter_mut().enumerate() {
        client.begin_acquire(&waiter(nth, 60_000));
    }
    eventually("all are queued", || holder.queue_length("r") == 35);

    let refused = server.client().acquire(&waiter(35, 1));
    assert_eq!(refused.problem(503, "not_ready")["reason"], "connections");
    assert_eq!(refused.header("connection"), Some("close"));
    server.client().acquire(&ask("free", "other", HOUR_MS)).token();
    let repeat = server.client().acquire(&waiter(0, 1));
    repeat.problem(409, "wait_timeout");
}
