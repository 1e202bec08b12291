//! Refusals that follow from a policy's terms, and renewals of leases with many grants.

use leasehold_harness::{ask, ask_on, enforced, json, with};

use crate::server;

const TTL_MS: u64 = 600_000;

#[test]
fn a_refusal_that_follows_from_the_terms_names_the_policy() {
    let server = server();
    let mut client = server.client();
    client.push("ttl-limits");
    let token = client.acquire(&ask("pay/x", "a", TTL_MS)).token();
    let rule = enforced("ttl-limits", "pay/**", json!({"max_ttl_ms": 1, "max_wait_ms": 5}));
    client.bind("gate", &with(rule, json!({"on_renew": true}))).ok();
    assert_eq!(client.acquire(&ask("pay/y", "a", TTL_MS)).ok()["ttl_ms"], 500, "ttl_min_ms");

    let waits = json!({"wait_ms": 60_000, "request_id": "r", "keep_place": true});
    let on_lease = ask_on("pay/z", "a", &client.open_lease("a", TTL_MS));
    let longer = json!({"resource": "pay/x", "token": token, "ttl_ms": TTL_MS + 1});
    for problem in [
        client.acquire(&with(ask("pay/x", "b", TTL_MS), waits)).problem(409, "wait_timeout"),
        client.acquire(&on_lease).problem(403, "policy_denied"),
        client.batch(&[with(on_lease, json!({"op": "acquire"}))])[0]["problem"].clone(),
        client.post("/v1/renew-lock", &longer).problem(403, "policy_denied"),
    ] {
        assert_eq!([&problem["policy"], &problem["version"]], ["ttl-limits", "1"], "{problem}");
    }
    assert_eq!(client.queue_length("pay/x"), 0, "a shortened wait keeps no place");
    client.renew("pay/x", token).ok();
}

#[test]
fn a_refused_grant_stops_the_renewal_of_its_lease_and_of_no_other() {
    let server = server();
    let mut client = server.client();
    client.push("allow-list");
    let (lease, other) = (client.open_lease("a", TTL_MS), client.open_lease("a", TTL_MS));
    let bound = client.acquire(&ask_on("pay/x", "a", &lease)).token();
    let unbound = client.acquire(&ask_on("open/x", "a", &lease)).token();
    let rule = enforced("allow-list", "pay/**", json!({"clients": ["b"]}));
    client.bind("gate", &with(rule, json!({"on_renew": true}))).ok();

    assert_eq!(client.renew("open/x", unbound).problem(403, "policy_denied")["token"], bound);
    let many = client.post("/v1/leases/keep-alive", &json!({"lease_ids": [lease, other]})).ok();
    assert_eq!([0, 1].map(|n| many["results"][n]["code"].as_str()), [Some("policy_denied"), None]);

    client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").ok();
    client.acquire(&ask_on("pay/x", "a", &lease)).problem(410, "lease_ended");
}
