//! A retried request takes effect once.

use std::time::Duration;

use leasehold_harness::{Value, ask, eventually, json, with};

use crate::{configured, server};

fn named(resource: &str, request_id: &str, ttl_ms: u64) -> Value {
    with(ask(resource, "a", ttl_ms), json!({"request_id": request_id}))
}

#[test]
fn a_repeated_request_gets_the_same_grant_and_not_a_second_one() {
    let server = server();
    let mut client = server.client();
    let first = client.acquire(&named("r", "1", 10_000));
    // The client retries on a new connection.
    let repeat = server.client().acquire(&named("r", "1", 10_000));
    assert_eq!(repeat.token(), first.token());
    assert_eq!(repeat.ok()["lease_id"], first.ok()["lease_id"]);
    assert_eq!(client.lock("r")["last_token"], first.token());
    client.let_go("r", first.token());
}

#[test]
fn a_repeat_renews_the_grant_that_it_finds() {
    let server = server();
    let mut client = server.client();
    let first = client.acquire(&named("r", "1", 2_000));
    eventually("two TTLs have passed", || {
        let repeat = client.acquire(&named("r", "1", 2_000));
        assert_eq!(repeat.token(), first.token());
        assert!(repeat.ok()["expires_in_ms"].as_u64().is_some_and(|ms| ms > 1_000), "{repeat}");
        first.received.elapsed() > Duration::from_secs(4)
    });
}

#[test]
fn a_repeat_after_the_end_of_the_grant_gets_its_token_and_no_new_grant() {
    let server = server();
    let mut client = server.client();
    let released = client.acquire(&named("released", "1", 10_000)).token();
    client.let_go("released", released);
    let expired = client.acquire(&named("expired", "2", 500)).token();
    eventually("the grant expires", || client.lock("expired")["state"] == "free");

    for (resource, id, ttl, token) in
        [("released", "1", 10_000, released), ("expired", "2", 500, expired)]
    {
        let problem = client.acquire(&named(resource, id, ttl)).problem(410, "grant_ended");
        assert_eq!((&problem["how"], &problem["token"]), (&json!(resource), &json!(token)));
        assert_eq!(client.lock(resource)["state"], "free");
    }
}

#[test]
fn the_same_request_id_with_other_content_is_refused() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&named("r", "1", 10_000)).token();
    let others = [
        named("other", "1", 10_000),
        named("r", "1", 20_000),
        with(named("r", "1", 10_000), json!({"mode": "shared"})),
    ];
    for other in &others {
        client.acquire(other).problem(422, "request_id_reused");
    }
    client.let_go("r", token);
    // Also after the end, while the id is remembered.
    client.acquire(&others[0]).problem(422, "request_id_reused");
    // Request ids are scoped to a client.
    let body = json!({"resource": "r", "client_id": "b", "ttl_ms": 10_000, "request_id": "1"});
    assert!(client.acquire(&body).token() > token);
}

#[test]
fn the_header_and_the_field_are_the_same_thing() {
    let server = server();
    let mut client = server.client();
    let body = ask("r", "a", 10_000).to_string();
    let by_header =
        client.call("POST", "/v1/acquire-lock", &[("Idempotency-Key", "k")], body.as_bytes());
    let by_field = client.acquire(&named("r", "k", 10_000));
    assert_eq!(by_field.token(), by_header.token());

    // Header and field must agree.
    let body = named("r2", "k2", 10_000).to_string();
    let both =
        client.call("POST", "/v1/acquire-lock", &[("Idempotency-Key", "k3")], body.as_bytes());
    both.problem(400, "invalid_request");
}

#[test]
fn without_a_request_id_a_second_acquire_by_the_same_client_is_a_conflict() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 10_000)).token();
    let problem = client.acquire(&ask("r", "a", 10_000)).problem(409, "held");
    assert_eq!(problem["holders"][0]["client_id"], "a", "{problem}");
    client.let_go("r", token);
}

#[test]
fn request_ids_are_remembered_across_a_restart() {
    let mut server = server();
    let mut client = server.client();
    let live = client.acquire(&named("live", "1", 60_000)).token();
    let ended = client.acquire(&named("ended", "2", 60_000)).token();
    client.let_go("ended", ended);

    server.crash_and_restart();

    let mut client = server.client();
    assert_eq!(client.acquire(&named("live", "1", 60_000)).token(), live);
    let problem = client.acquire(&named("ended", "2", 60_000)).problem(410, "grant_ended");
    assert_eq!(problem["token"], ended);
    client.acquire(&named("other", "1", 60_000)).problem(422, "request_id_reused");
}

#[test]
fn a_quoted_key_is_the_request_id_inside_the_quotes() {
    let server = server();
    let mut client = server.client();
    let keyed = |key: &str, body: Value| {
        let (headers, body) = ([("Idempotency-Key", key)], body.to_string());
        server.client().call("POST", "/v1/acquire-lock", &headers, body.as_bytes()).token()
    };
    for (key, id) in [(r#""run-8""#, "run-8"), (r#""a\"b\\""#, r#"a"b\"#), (r#""a"b""#, r#""a"b""#)]
    {
        let token = client.acquire(&named(id, id, 60_000)).token();
        assert_eq!(keyed(key, ask(id, "a", 60_000)), token, "{key}");
        assert_eq!(keyed(key, named(id, id, 60_000)), token, "{key}");
    }
    let body = ask("empty", "a", 60_000).to_string();
    client
        .call("POST", "/v1/acquire-lock", &[("Idempotency-Key", r#""""#)], body.as_bytes())
        .problem(400, "invalid_request");
    let quoted_twice = named("r", r#""q""#, 60_000);
    assert_eq!(keyed(r#""q""#, quoted_twice.clone()), client.acquire(&quoted_twice).token());
}

/// As when a proxy hedges a request, and then drops its second connection.
#[test]
fn a_waiter_whose_repeat_hangs_up_is_told_to_ask_again_while_it_has_its_place() {
    let server = configured().flag("--claim-window-ms", 3_600_000).start();
    let mut client = server.client();
    let held = client.acquire(&ask("r", "holder", 600_000)).token();
    let request = named("r", "1", 60_000);
    let mut first = server.enqueue(&request, 1);
    let _later = server.enqueue(&ask("r", "later", 60_000), 2);

    // A repeat that hangs up too early is withdrawn, and never takes the ticket.
    eventually("a repeat has taken the ticket and left it", || {
        drop(server.enqueue(&request, 2));
        client.lock("r")["queue"][0]["attached"] == false || first.has_answer()
    });
    first.finish().problem(503, "outcome_unknown");
    assert_eq!(client.lock("r")["queue"][0]["client_id"], "a");
    assert_eq!(client.holders("r"), [held]);
}
