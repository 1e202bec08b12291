//! Every way to a grant passes the bound policies: batches, leases, queues, repeats, renewals.

use leasehold_harness::{Client, Value, ask, ask_on, enforced, enforced_by, json, with};

use super::{TTL_MS, guarded, plain, with_ticket};

fn in_batch(request: Value) -> Value {
    with(request, json!({"op": "acquire"}))
}

fn statuses(client: &mut Client, operations: &[Value]) -> Vec<Value> {
    client.batch(operations).iter().map(|result| result["status"].clone()).collect()
}

#[test]
fn every_form_of_acquire_is_evaluated() {
    let (server, mut client) = guarded("required-metadata", json!({"keys": ["ticket"]}));
    let lease = client.open_lease("a", TTL_MS);
    let forms = [
        plain("pay/x"),
        plain("pay/deep/er"),
        ask_on("pay/x", "a", &lease),
        with(plain("pay/x"), json!({"mode": "shared"})),
        with(plain("pay/x"), json!({"request_id": "once"})),
    ];
    for form in forms {
        client.acquire(&form).problem(403, "policy_denied");
        client.acquire(&with(form.clone(), json!({"wait_ms": 500}))).problem(403, "policy_denied");
        assert_eq!(statuses(&mut client, &[in_batch(form)]), [403]);
    }
    assert!(client.list("locks", 10, "").is_empty());

    let allowed = enforced_by("required-metadata", 1, "allow");
    let mixed = [plain("pay/x"), with_ticket("pay/x"), plain("payroll/x")];
    let results = client.batch(&mixed.map(in_batch));
    assert_eq!(results[0]["problem"]["policy"], "required-metadata");
    assert_eq!(results[0]["problem"]["binding"], "gate");
    assert_eq!(results[1]["grant"]["policies"], allowed);
    assert_eq!(results[2]["grant"]["policies"], json!([]));

    let mut waiter = server.enqueue(&with(with_ticket("pay/x"), json!({"client_id": "b"})), 1);
    client.let_go("pay/x", results[1]["grant"]["token"].as_u64().expect("a token"));
    assert_eq!(waiter.finish().ok()["policies"], allowed);

    client.call("DELETE", "/v1/bindings/gate", &[("If-Match", "*")], b"").ok();
    assert_eq!(client.acquire(&plain("pay/y")).ok()["policies"], json!([]));
}

#[test]
fn a_repeat_keeps_its_grant_after_the_binding_changed_and_gets_no_other() {
    let (_server, mut client) = guarded("ttl-limits", json!({"max_ttl_ms": 300_000}));
    client.push("required-metadata");
    let request = with(plain("pay/x"), json!({"request_id": "once"}));
    let first = client.acquire(&request);
    let changes = [
        ("ttl-limits", json!({"max_ttl_ms": 100_000})),
        ("ttl-limits", json!({"max_ttl_ms": 900_000})),
        ("required-metadata", json!({"keys": ["ticket"]})),
    ];
    for (policy, settings) in changes {
        client.enforce("gate", policy, "pay/**", settings);
        let batched = client.batch(&[in_batch(request.clone())]).remove(0);
        for again in [&client.acquire(&request).ok(), &batched["grant"]] {
            assert_eq!(again["token"], first.token(), "{batched}");
            assert_eq!(again["ttl_ms"], 300_000);
            assert_eq!(again["policies"], enforced_by("ttl-limits", 1, "adjust"));
        }
    }

    // A known id is no pass for another resource or client, or after the release.
    client.acquire(&with(plain("open/x"), json!({"request_id": "open"}))).token();
    client.let_go("pay/x", first.token());
    let others = [json!({}), json!({"request_id": "open"}), json!({"client_id": "b"})];
    for (other, status) in others.into_iter().zip([410, 422, 403]) {
        let request = with(request.clone(), other);
        assert_eq!(client.acquire(&request).status, status, "{request}");
        assert_eq!(statuses(&mut client, &[in_batch(request)]), [status]);
    }
    assert_eq!(client.lock("pay/x")["state"], "free");
}

#[test]
fn a_ttl_cap_holds_for_leases_and_renewals() {
    let (_server, mut client) = guarded("ttl-limits", json!({"max_ttl_ms": 100_000}));
    let (long, short) = (client.open_lease("a", TTL_MS), client.open_lease("a", 90_000));
    client.acquire(&ask_on("pay/long", "a", &long)).problem(403, "policy_denied");
    let requests = [plain("pay/cut"), ask("pay/low", "a", 90_000), ask_on("pay/on", "a", &short)];
    let refusals = [(403, "policy_denied"), (403, "policy_denied"), (409, "conflict")];
    for (request, (status, code)) in requests.iter().zip(refusals) {
        let (resource, token) = (&request["resource"], client.acquire(request).token());
        let longer = json!({"resource": resource, "token": token, "ttl_ms": TTL_MS});
        client.post("/v1/renew-lock", &longer).problem(status, code);
        let renewed = client.renew(resource.as_str().expect("a name"), token);
        assert!(renewed.expires_in().as_millis() <= 100_000, "{renewed}");
    }
}

#[test]
fn a_shortened_wait_names_the_policy_and_keeps_no_place() {
    let (_server, mut client) = guarded("ttl-limits", json!({"max_wait_ms": 50}));
    client.acquire(&plain("pay/x")).token();
    let waits = json!({"client_id": "b", "wait_ms": 60_000, "request_id": "r", "keep_place": true});
    let problem = client.acquire(&with(plain("pay/x"), waits)).problem(409, "wait_timeout");
    assert_eq!([&problem["policy"], &problem["version"]], ["ttl-limits", "1"]);
    assert_eq!(client.queue_length("pay/x"), 0);
}

#[test]
#[ignore = "needs example policies"]
fn renewals_are_evaluated_only_on_request_and_releases_never() {
    let (_server, mut client) = guarded("allow-list", json!({"clients": ["a"]}));
    let lease = client.open_lease("a", TTL_MS);
    let request = with(ask_on("pay/x", "a", &lease), json!({"request_id": "once"}));
    let token = client.acquire(&request).token();
    client.push("hostile");
    let rule = |who| enforced("allow-list", "pay/**", json!({"clients": [who]}));
    let traps = enforced("hostile", "pay/**", json!({"does": "trap"}));
    for (rule, on_renew, status) in [
        (rule("b"), false, 200),
        (rule("a"), true, 200),
        (traps, true, 200),
        (rule("b"), true, 403),
    ] {
        let rule = with(rule, json!({"on_renew": on_renew}));
        client.bind("gate", &rule).ok();
        assert_eq!(client.renew("pay/x", token).status, status, "{rule}");
        assert_eq!(client.keep_alive(&lease).status, status, "{rule}");
        let renew = json!({"op": "renew", "resource": "pay/x", "token": token});
        assert_eq!(
            statuses(&mut client, &[renew, in_batch(request.clone())]),
            [status; 2],
            "{rule}"
        );
        assert_eq!(client.acquire(&request).status, status, "a repeat renews: {rule}");
        let many = client.post("/v1/leases/keep-alive", &json!({"lease_ids": [lease]})).ok();
        let code = (status == 403).then_some("policy_denied");
        assert_eq!(many["results"][0]["code"].as_str(), code, "{rule}");
    }
    client.let_go("pay/x", token);
    client.keep_alive(&lease).ok();
}

#[test]
fn a_quota_holds_within_a_batch_and_across_connections() {
    let (server, mut client) = guarded("client-quota", json!({"max_held": 2}));
    let batch = ["pay/1", "pay/2", "pay/3"].map(plain).map(in_batch);
    assert_eq!(statuses(&mut client, &batch), [200, 200, 403]);

    let mut connections: Vec<_> = (0..16).map(|_| server.client()).collect();
    for (round, wait_ms) in [0, 1_000].repeat(5).into_iter().enumerate() {
        // The node looks an ended grant up before it counts the acquire.
        let ended = client.acquire(&ask("other", &format!("c{round}"), TTL_MS)).token();
        client.let_go("other", ended);
        let holding = vec![json!({"resource": "other", "token": ended}); round / 5];
        for (n, connection) in connections.iter_mut().enumerate() {
            let request = ask(&format!("pay/{round}/{n}"), &format!("c{round}"), TTL_MS);
            connection
                .begin_acquire(&with(request, json!({"wait_ms": wait_ms, "holding": holding})));
        }
        let answers: Vec<_> = connections.iter_mut().map(|it| it.finish().status).collect();
        let granted = answers.iter().filter(|status| **status == 200).count();
        assert!((1..=2).contains(&granted), "wait_ms {wait_ms}: {answers:?}");
    }
}

#[test]
fn a_repeat_is_not_denied_because_of_its_own_first_try() {
    let (server, client) = guarded("client-quota", json!({"max_held": 1}));
    let mut connections = [client, server.client()];
    for round in 0..10 {
        let request = ask(&format!("pay/{round}"), &format!("c{round}"), TTL_MS);
        let request = with(request, json!({"request_id": "once"}));
        connections.iter_mut().for_each(|connection| connection.begin_acquire(&request));
        assert_eq!(connections[0].finish().token(), connections[1].finish().token());
    }
}

#[test]
fn a_renewal_cannot_raise_the_ttl_that_a_policy_allowed() {
    let (_server, mut client) = guarded("allow-list", json!({"clients": ["a"]}));
    let token = client.acquire(&ask("pay/x", "a", 60_000)).token();
    for (ttl_ms, status) in [(60_001, 403), (30_000, 200), (60_000, 200)] {
        let renewal = json!({"resource": "pay/x", "token": token, "ttl_ms": ttl_ms});
        assert_eq!(client.post("/v1/renew-lock", &renewal).status, status, "{ttl_ms}");
    }
}
