//! Input that has no effect is refused or named, never dropped in silence.

use leasehold_harness::{Response, ask, eventually, json, with};

use crate::server;

#[track_caller]
fn warns(answer: &Response, status: u16, text: &str) {
    assert_eq!(answer.status, status, "{answer}");
    let warning = answer.header("leasehold-warning").unwrap_or_default();
    assert!(warning.contains(text), "no {text:?} in {answer}");
}

#[test]
fn a_field_in_the_query_of_a_post_is_refused() {
    let server = server();
    let mut client = server.client();
    for (target, body, field) in [
        ("/acquire-lock?ttl_ms=5000", ask("r", "a", 60_000), "ttl_ms"),
        ("/v1/acquire-lock?x=1&mode=shared", ask("r", "a", 60_000), "mode"),
        ("/v1/release-lock?client_id=b", json!({"resource": "r", "token": 1}), "client_id"),
        ("/v1/cluster/transfer?to=2", json!({}), "to"),
    ] {
        assert_eq!(client.post(target, &body).problem(400, "invalid_request")["field"], field);
    }
    assert_eq!(client.lock("r")["state"], "free");
}

#[test]
fn a_lease_is_not_revoked_under_the_id_of_another_client() {
    let server = server();
    let mut client = server.client();
    for query in ["reason=x&now=true&client_id=a", "reason=x&now=true"] {
        let lease = format!("/v1/leases/{}", client.open_lease("a", 60_000));
        let mistaken = format!("{lease}?reason=x&now=true&client_id=b");
        client.call("DELETE", &mistaken, &[], b"").problem(403, "forbidden");
        client.get(&lease).ok();
        client.call("DELETE", &format!("{lease}?{query}"), &[], b"").ok();
        client.get(&lease).problem(410, "lease_ended");
    }
}

#[test]
fn queries_headers_and_bodies_without_effect_are_named() {
    let server = server();
    let mut client = server.client();
    warns(&client.post("/acquire-lock?a%0A%C3%A9=1", &ask("r", "a", 60_000)), 200, r"`a\n\u{e9}`");
    warns(&client.get("/readyz?verbose"), 200, "no parameter `verbose`");
    warns(&client.get("/v1/locks?domain=a&prefix=b"), 200, "`prefix=b` matches nothing");
    for query in ["domain=ab&prefix=a", "domain=a&prefix=a/b", "domain=default&prefix=b"] {
        assert_eq!(client.get(&format!("/v1/locks?{query}")).header("leasehold-warning"), None);
    }
    let lease = br#"{"client_id":"a","ttl_ms":60000}"#;
    for name in [
        "idempotency-key",
        "if-match",
        "last-event-id",
        "range",
        "fencing-token",
        "leasehold-timeout",
    ] {
        let answer = client.call("POST", "/v1/leases", &[(name, "1")], lease);
        warns(&answer, 200, &format!("the header {name} is ignored"));
    }
    let twice = [("Leasehold-Timeout-Ms", "60000"); 2];
    warns(&client.call("GET", "/v1/locks", &twice, b""), 200, "is repeated");
    warns(&client.call("GET", "/v1/locks", &[], br#"{"prefix":"a"}"#), 200, "body is ignored");
}

#[test]
fn fields_without_effect_are_named_and_others_are_not() {
    let server = server();
    let mut client = server.client();
    let fields = json!({"keep_place": true, "wait_ms": 60_000, "claim_ms": 59_999});
    let body = with(ask("r", "a", 60_000), fields).to_string();
    let headers = [("Idempotency-Key", "k"), ("Leasehold-Timeout-Ms", "60000")];
    let fine = client.call("POST", "/acquire-lock", &headers, body.as_bytes());
    assert_eq!((fine.status, fine.header("leasehold-warning")), (200, None));

    let nameless = with(ask("r", "b", 60_000), json!({"keep_place": true, "wait_ms": 1}));
    warns(&client.acquire(&nameless), 409, "`keep_place` is ignored");
    let late = with(ask("s", "b", 60_000), json!({"claim_ms": 60_000}));
    warns(&client.acquire(&late), 200, "`claim_ms` is ignored");
    let many = vec![with(late, json!({"op": "acquire"})); 200];
    let answer = client.post("/v1/batch", &json!({"operations": many}));
    warns(&answer, 200, "operations[0]: `claim_ms` is ignored");
    assert_eq!(answer.headers.iter().filter(|(name, _)| name == "leasehold-warning").count(), 6);
}

#[test]
fn a_credential_is_answered_with_a_warning_and_logged_once_without_its_value() {
    const TEXT: &str = "this node checks no credentials";
    let server = server();
    let mut client = server.client();
    let (headers, body) = ([("Authorization", "Bearer s3cret")], ask("r", "a", 60_000).to_string());
    for status in [200, 409, 409] {
        warns(&client.call("POST", "/acquire-lock", &headers, body.as_bytes()), status, TEXT);
    }
    eventually("it is logged", || server.read_log().contains(TEXT));
    assert_eq!(server.read_log().matches(TEXT).count(), 1);
    assert!(!server.read_log().contains("s3cret"));
}
