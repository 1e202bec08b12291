//! A policy that gives no answer: failure modes, quarantine, and shadow mode.

use leasehold_harness::{Client, Value, enforced, enforced_by, eventually, json, with};

use super::{TTL_MS, guarded, plain, with_ticket};
use crate::configured;

const FAILURES: &str = "leasehold_policy_failures_total";
/// What the hostile guest does, and the kind of failure that it is counted as.
const ACTS: [(&str, &str); 5] = [
    ("trap", "trap"),
    ("loop", "cpu"),
    ("recurse", "stack"),
    ("grow", "memory"),
    ("flood", "bad_value"),
];

fn hostile(pattern: &str, does: &str, more: Value) -> Value {
    with(enforced("hostile", pattern, json!({"does": does})), more)
}

#[test]
#[ignore = "needs example policies"]
fn a_failure_is_treated_as_the_binding_says_then_its_caller_is_blocked() {
    let (_server, mut client) = guarded("required-metadata", json!({"keys": ["ticket"]}));
    client.push("hostile");
    for (does, kind) in ACTS {
        let mut fail = |mode: &str| {
            client.bind("evil", &hostile("evil/**", does, json!({"on_failure": mode}))).ok();
            client.acquire(&plain(&format!("evil/{does}")))
        };
        assert_eq!(fail("closed").problem(503, "policy_unavailable")["policy"], "hostile");
        assert_eq!(fail("shed").problem(429, "shed")["policy"], "hostile");
        assert_eq!(fail("open").ok()["policies"], enforced_by("hostile", 1, "failed_open"));
        let listed = client.get("/v1/bindings/evil").ok()["activity"]["refused"][0].to_string();
        assert!(listed.contains("(let through)"), "{listed}");
        assert_eq!(client.get("/metrics").total(FAILURES, &[("kind", kind)]), 3, "{does}");
        client.acquire(&with_ticket(&format!("pay/{does}"))).token();
    }

    // A policy that fails open does not open the one behind it.
    client.bind("evil", &hostile("**", "loop", json!({"on_failure": "open"}))).ok();
    for _ in 0..5 {
        client.acquire(&plain("pay/x")).problem(403, "policy_denied");
    }
    let held = client.acquire(&with(with_ticket("pay/x"), json!({"client_id": "another"})));
    assert_eq!(held.problem(503, "policy_unavailable")["reason"], "held_back");
    assert_eq!(client.get("/metrics").total(FAILURES, &[("kind", "held_back")]), 1);
    assert_eq!(client.policy_states("hostile"), ["ready"]);
    let concern = client.concern("policy_failing").expect("it is reported").to_string();
    assert!(concern.contains("the address 127.0.0.1"), "{concern}");
}

#[test]
#[ignore = "needs example policies"]
fn the_log_does_not_name_a_blocked_client_that_is_redacted() {
    let server = configured().flag("--policy-redact", "client").start();
    let mut client = server.client();
    client.push("hostile");
    client.enforce("evil", "hostile", "pay/**", json!({"does": "loop"}));
    let request = with(plain("pay/x"), json!({"client_id": "secret-name"}));
    for _ in 0..5 {
        client.acquire(&request).problem(503, "policy_unavailable");
    }
    eventually("the block is logged", || server.read_log().contains("a caller is blocked"));
    let log = server.read_log();
    assert!(!log.contains("secret-name"), "{log}");
}

#[test]
#[ignore = "needs example policies"]
fn a_policy_can_neither_loosen_terms_nor_send_control_characters() {
    let (_server, mut client) = guarded("hostile", json!({"does": "loosen"}));
    assert_eq!(client.acquire(&plain("pay/x")).ok()["ttl_ms"], TTL_MS);
    client.acquire(&with(plain("pay/x"), json!({"client_id": "b"}))).problem(409, "held");

    client.enforce("gate", "hostile", "pay/**", json!({"does": "control"}));
    let problem = client.acquire(&plain("pay/y")).problem(403, "policy_denied");
    for field in ["detail", "reason", "reason_code"] {
        assert!(!problem[field].as_str().expect("a text").contains(char::is_control), "{problem}");
    }
}

/// The answers to a grant, a conflict and a renewal, without what differs each time.
fn answers(client: &mut Client) -> [Value; 3] {
    let grant = client.acquire(&plain("pay/x"));
    let held = client.acquire(&with(plain("pay/x"), json!({"client_id": "b"})));
    let token = grant.token();
    let renewed = client.renew("pay/x", token);
    client.let_go("pay/x", token);
    [grant, held, renewed].map(|answer| {
        let mut headers: Vec<_> = answer.headers.iter().map(|(name, _)| name).collect();
        headers.sort();
        let body = answer.json();
        json!([answer.status, headers, body["code"], body["ttl_ms"], body["policies"]])
    })
}

#[test]
#[ignore = "needs example policies"]
fn shadow_mode_changes_no_answer() {
    // The enforced binding shares its version with the shadows that fail.
    let (_server, mut client) = guarded("hostile", json!({"does": "allow"}));
    client.push("ttl-limits");
    client.push("required-metadata");
    let expected = answers(&mut client);
    let honest = [
        ("ttl-limits", json!({"max_ttl_ms": 5_000}), "adjust"),
        ("required-metadata", json!({"keys": ["ticket"]}), "deny"),
    ];
    let failing = ACTS.map(|(does, _)| ("hostile", json!({"does": does}), "failed"));
    for (policy, settings, verdict) in honest.into_iter().chain(failing) {
        let rule = json!({"policy": policy, "pattern": "**", "settings": settings});
        let bound = client.bind("candidate", &with(rule, json!({"on_renew": true}))).ok();
        assert_eq!(bound["mode"], "shadow");
        for _ in 0..3 {
            assert_eq!(answers(&mut client), expected, "{bound}");
        }
        let labels = [("policy", policy), ("mode", "shadow"), ("verdict", verdict)];
        let counted = client.get("/metrics").total("leasehold_policy_evaluations_total", &labels);
        assert!(counted >= 5, "{counted}: {bound}");
    }
    assert!(client.get("/metrics").total(FAILURES, &[("kind", "held_back")]) > 0);
}

#[test]
#[ignore = "needs example policies"]
fn operators_see_the_text_of_a_panic_and_the_notes_and_the_client_does_not() {
    let (_server, mut client) = guarded("hostile", json!({"does": "slice"}));
    let failed = client.acquire(&with(plain("pay/x"), json!({"metadata": {"ticket": "7"}})));
    assert!(!failed.problem(503, "policy_unavailable").to_string().contains("lib.rs"));
    assert_eq!(failed.header("retry-after"), None, "a repeat would fail again");
    let binding = client.get("/v1/bindings/gate").ok();
    let failure = binding["activity"]["refused"][0]["failure"].to_string();
    assert!(failure.contains("src/lib.rs:") && failure.contains("out of bounds"), "{binding}");

    let grant = client.acquire(&with_ticket("pay/x")).ok();
    assert_eq!(grant["policies"], enforced_by("hostile", 1, "allow"));
    let recorded = client.list("grants", 1, "&resource=pay/x").remove(0);
    assert_eq!(
        recorded["policies"],
        json!([{"name": "hostile", "version": "1", "verdict": "allow", "notes": ["OPS-"]}])
    );
}

#[test]
#[ignore = "needs example policies"]
fn a_trap_costs_only_its_own_request_and_is_reported() {
    let (_server, mut client) = guarded("hostile", json!({"does": "slice"}));
    let odd = with(plain("pay/x"), json!({"metadata": {"ticket": "7"}}));
    for _ in 0..20 {
        assert_eq!(client.acquire(&odd).problem(503, "policy_unavailable")["reason"], "trap");
    }
    client.acquire(&with_ticket("pay/x")).token();
    assert!(client.concern("policy_failing").is_some());
}
