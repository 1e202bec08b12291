//! What a policy learns beyond the request and the load, and the limits that rest on it.

use leasehold_harness::{Client, Server, Value, ask, enforced, eventually, json, with};

use super::{TTL_MS, caller, closed_server, denial, plain};

/// One part of a long wait.
const PART_MS: u64 = 100;
/// No single part reaches this limit, and the third does.
const LIMIT_MS: u64 = 250;

fn part(resource: &str) -> Value {
    let waiting = json!({"request_id": resource, "keep_place": true, "wait_ms": PART_MS});
    with(ask(resource, "waiter", TTL_MS), waiting)
}

/// Enforces rules on a domain, by a binding of the same name.
fn enforce(admin: &mut Client, domain: &str, rules: &[&str]) {
    admin.enforce(domain, "cel", &format!("{domain}/**"), json!({"rules": rules}));
}

/// Repeats a part until a policy ends the wait, and returns that answer.
fn wait_until_stopped(client: &mut Client, resource: &str) -> Value {
    client.acquire(&plain(resource)).token();
    client.acquire(&part(resource)).problem(409, "wait_timeout");
    assert_eq!(client.queue_length(resource), 1);
    // The wait can end sooner on a slow machine, but never later.
    let mut answers = (0..=LIMIT_MS / PART_MS + 1).map(|_| client.acquire(&part(resource)).json());
    let last = answers.find(|answer| answer["policy"].is_string()).expect("a policy ends the wait");
    assert_eq!(client.queue_length(resource), 0);
    last
}

/// One node serves all facts, because each node would compile the policy anew.
#[test]
fn a_rule_sees_each_fact() {
    let (server, _secrets) = closed_server();
    let mut admin = server.client();
    permits(&mut admin);
    previous(&mut admin);
    waited(&mut admin);
    held(&mut admin);
    holding_within_the_scope(&server);
    facts_of_a_repeat(&mut admin);
}

fn permits(admin: &mut Client) {
    enforce(admin, "pool", &["permits in [0, 2]"]);
    let permit = |of: u16| with(plain("pool/a"), json!({"mode": "shared", "permits": of}));
    assert_eq!(denial(admin, &permit(3)), "rule_1");
    admin.acquire(&permit(2)).token();
    admin.acquire(&plain("pool/b")).token();
}

fn previous(admin: &mut Client) {
    let is_recent = r#"(previous.how != "") == (now - previous.ended < duration("1h"))"#;
    enforce(admin, "after", &["previous.how == metadata.how", is_recent]);
    let after = |how: &str| with(plain("after/a"), json!({"metadata": {"how": how}}));
    assert_eq!(denial(admin, &after("released")), "rule_1");
    let token = admin.acquire(&after("")).token();
    admin.let_go("after/a", token);
    assert_eq!(denial(admin, &after("")), "rule_1");
    admin.acquire(&after("released")).token();
    // The live grant does not hide the one that ended before it.
    admin.acquire(&after("released")).problem(409, "held");
}

fn waited(admin: &mut Client) {
    enforce(admin, "queue", &[&format!("waited < duration('{LIMIT_MS}ms')")]);
    assert_eq!(wait_until_stopped(admin, "queue/a")["reason_code"], "rule_1");
}

fn held(admin: &mut Client) {
    let rules = json!({"rules": ["held < duration(metadata.limit)"]});
    let binding = with(enforced("cel", "hold/**", rules), json!({"on_renew": true}));
    admin.bind("hold", &binding).ok();
    let [long, short] = [("hold/long", "1h"), ("hold/short", "50ms")].map(|(resource, limit)| {
        admin.acquire(&with(plain(resource), json!({"metadata": {"limit": limit}}))).token()
    });
    eventually("a renewal is denied", || {
        admin.renew("hold/short", short).json()["reason_code"] == "rule_1"
    });
    admin.renew("hold/long", long).ok();
}

fn holding_within_the_scope(server: &Server) {
    enforce(&mut server.client(), "inner", &["holding == ['outer/a']"]);
    let mut wide = caller(server, "ann", &["inner/", "outer/"]);
    let token = wide.acquire(&plain("outer/a")).token();
    let nested =
        with(plain("inner/a"), json!({"holding": [{"resource": "outer/a", "token": token}]}));
    assert_eq!(denial(&mut wide, &plain("inner/a")), "rule_1");
    caller(server, "ann", &["inner/"]).acquire(&nested).problem(403, "forbidden");
    // The grant of another principal satisfies no rule.
    assert_eq!(caller(server, "bob", &[]).acquire(&nested).status, 409);
    wide.acquire(&nested).token();
}

fn facts_of_a_repeat(admin: &mut Client) {
    let permit = json!({"mode": "shared", "permits": 1});
    let holder = with(plain("again/a"), permit.clone());
    let first = admin.acquire(&holder).token();
    admin.let_go("again/a", first);
    admin.acquire(&holder).token();
    let token = admin.acquire(&ask("own/a", "waiter", TTL_MS)).token();
    let holding = json!({"holding": [{"resource": "own/a", "token": token}]});
    let asked = with(with(part("again/a"), permit), holding);

    enforce(
        admin,
        "again",
        &["holding == ['own/a']", "previous.how == 'released'", "permits == 1"],
    );
    for _ in 0..2 {
        admin.acquire(&asked).problem(409, "wait_timeout");
        assert_eq!(admin.queue_length("again/a"), 1);
    }
}

#[test]
fn the_longest_wait_counts_all_its_parts() {
    let (server, _secrets) = closed_server();
    let mut client = server.client();
    client.enforce("short", "ttl-limits", "pay/**", json!({"max_wait_ms": LIMIT_MS}));
    let last = wait_until_stopped(&mut client, "pay/x");
    assert_eq!(last["status"], 409, "{last}");
    assert_eq!(last["policy"], "ttl-limits");
}

#[test]
fn the_longest_hold_counts_from_the_grant_and_needs_renewals_to_be_evaluated() {
    let server = crate::server();
    let mut client = server.client();
    let binding = enforced("ttl-limits", "pay/**", json!({"max_hold_ms": LIMIT_MS}));
    let refused = client.bind("hold", &binding).problem_of_any_kind();
    assert!(refused["detail"].to_string().contains("renew"), "{refused}");
    client.bind("hold", &with(binding, json!({"on_renew": true}))).ok();

    // The load names only four holders, and the limit is for the fifth too.
    let reader = |n: u32| with(ask("pay/x", &format!("r{n}"), TTL_MS), json!({"mode": "shared"}));
    let tokens = [1, 2, 3, 4, 5].map(|n| client.acquire(&reader(n)).token());
    for token in tokens {
        eventually("a renewal is denied", || {
            client.renew("pay/x", token).json()["reason_code"] == "held_too_long"
        });
    }
    assert_eq!(client.holders("pay/x").len(), tokens.len());
    client.acquire(&reader(6)).token();
}
