//! `claim_ms`: an unclaimed grant passes on after its window, long before its TTL.

use std::time::Duration;

use leasehold_harness::{Client, Value, ask, ask_on, eventually, json, with};

use crate::{HOUR_MS, server};

fn claiming(resource: &str, client: &str, claim_ms: u64) -> Value {
    with(ask(resource, client, HOUR_MS), json!({"claim_ms": claim_ms}))
}

/// Waits one claim window on the server's clock, by letting a control grant run out.
#[track_caller]
fn outlive(client: &mut Client, claim_ms: u64) {
    client.acquire(&claiming("control", "nobody", claim_ms)).token();
    eventually("the control runs out", || client.lock("control")["state"] == "free");
}

#[test]
fn an_unclaimed_grant_passes_to_the_next_waiter_after_its_window_and_not_before() {
    const CLAIM: Duration = Duration::from_millis(1_500);
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let mut careless = server.enqueue(&claiming("r", "b", 1_500), 1);
    let mut next = server.enqueue(&ask("r", "c", HOUR_MS), 2);
    let release = holder.release("r", token);
    assert_eq!(release.ok()["released"], true);

    let lost = careless.finish();
    let grant = next.finish();
    assert_eq!((&lost.ok()["client_id"], &grant.ok()["client_id"]), (&json!("b"), &json!("c")));
    assert!(grant.token() > lost.token());
    let passed = grant.received - release.sent;
    assert!(passed >= CLAIM, "it was passed on after {passed:?}");
    // Validity counts from the request, includes the wait, and ends before the next grant.
    assert!(lost.sent + lost.valid_for() <= grant.received, "{lost}\n{grant}");
    assert_eq!(holder.renew("r", lost.token()).problem(410, "grant_ended")["how"], "passed_on");
    assert_eq!(holder.holders("r"), [grant.token()]);
}

#[test]
fn what_is_valid_without_a_claim_ends_with_the_window_and_not_with_the_ttl() {
    let server = server();
    let mut client = server.client();
    let answer = client.acquire(&claiming("r", "a", 1_200));
    let grant = answer.ok();
    assert_eq!(grant["ttl_ms"], HOUR_MS, "{answer}");
    assert!(answer.valid_for() <= Duration::from_millis(1_200), "{answer}");
    assert!(grant["expires_in_ms"].as_u64() <= Some(1_200), "{answer}");
    eventually("it runs out", || client.lock("r")["state"] == "free");
    let ended = client.renew("r", answer.token()).problem(410, "grant_ended");
    assert_eq!(ended["how"], "passed_on", "{ended}");
    // A late release is refused, as after an expiry.
    let late = client.release("r", answer.token()).problem(410, "grant_ended");
    assert_eq!(late["how"], "passed_on", "{late}");

    // A window beyond the TTL changes nothing: the TTL ends first.
    let answer = client.acquire(&with(claiming("s", "a", 5_000), json!({"ttl_ms": 700})));
    assert!(answer.valid_for() <= Duration::from_millis(700), "{answer}");
    eventually("it expires", || client.lock("s")["state"] == "free");
    let ended = client.renew("s", answer.token()).problem(410, "grant_ended");
    assert_eq!(ended["how"], "expired", "{ended}");
}

#[test]
fn a_renewal_within_the_window_claims_the_grant_for_good() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&claiming("r", "a", 1_500)).token();
    let mut next = server.enqueue(&ask("r", "b", HOUR_MS), 1);
    let renewal = client.renew("r", token);
    assert!(renewal.valid_for() > Duration::from_millis(1_500), "the TTL counts now: {renewal}");
    outlive(&mut client, 1_500);
    assert_eq!(client.holders("r"), [token]);
    assert!(!next.has_answer(), "the lock was given away");
    client.let_go("r", token);
    assert_eq!(next.finish().ok()["client_id"], "b");
}

#[test]
fn a_repeat_of_the_request_after_the_claim_starts_no_window_again() {
    let server = server();
    let mut client = server.client();
    let body = with(claiming("r", "a", 1_500), json!({"request_id": "1"}));
    let token = client.acquire(&body).token();
    client.renew("r", token).ok();
    let repeat = client.acquire(&body);
    assert_eq!(repeat.token(), token);
    // A retry counts as a renewal.
    assert!(repeat.valid_for() > Duration::from_millis(1_500), "{repeat}");
    outlive(&mut client, 1_500);
    assert_eq!(client.holders("r"), [token]);
    assert_eq!(server.client().acquire(&body).token(), token);
    outlive(&mut client, 1_500);
    assert_eq!(client.holders("r"), [token]);
}

#[test]
fn of_two_grants_on_one_lease_a_keep_alive_claims_the_one_whose_window_is_still_open() {
    let server = server();
    let mut client = server.client();
    let lease = client.open_lease("a", HOUR_MS);
    let on_lease = |resource: &str, claim_ms: u64| {
        with(ask_on(resource, "a", &lease), json!({"claim_ms": claim_ms}))
    };
    let kept = client.acquire(&on_lease("kept", 4_000)).token();
    let lost = client.acquire(&on_lease("lost", 500)).token();
    eventually("the short window is over", || client.lock("lost")["state"] == "free");
    // The lease outlives a grant on it, and so does the other grant.
    assert_eq!(client.holders("kept"), [kept]);
    client.keep_alive(&lease).ok();
    outlive(&mut client, 4_000);
    assert_eq!(client.holders("kept"), [kept]);
    let shown = client.get(&format!("/v1/leases/{lease}")).ok();
    assert_eq!((&shown["grants_total"], &shown["grants"][0]["token"]), (&json!(1), &json!(kept)));
    assert_eq!(client.renew("lost", lost).problem(410, "grant_ended")["how"], "passed_on");
}

#[test]
fn a_window_that_cannot_be_meant_is_refused() {
    let server = server();
    let mut client = server.client();
    for claim_ms in [json!(0), json!(-1), json!("1s"), json!(86_400_001_u64)] {
        let body = with(ask("r", "a", HOUR_MS), json!({"claim_ms": claim_ms}));
        let problem = client.acquire(&body).problem(400, "invalid_request");
        assert_eq!(problem["field"], "claim_ms", "{problem}");
    }
    assert_eq!(client.lock("r")["state"], "free");
}
