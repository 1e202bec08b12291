//! What a new rule means for those who hold a lock already.

use leasehold_harness::{Client, Response, ask, enforced, json, with};

use super::plain;
use crate::cli::{document, expect_ok};

const MINUTE_MS: u64 = 60_000;

fn set_ttl(client: &mut Client, token: u64, minutes: u64) -> Response {
    client.post(
        "/v1/renew-lock",
        &json!({"resource": "pay/x", "token": token, "ttl_ms": minutes * MINUTE_MS}),
    )
}

#[test]
fn a_raise_meets_the_present_cap_and_a_running_ttl_stays() {
    let server = crate::server();
    let mut client = server.client();
    let token = client.acquire(&ask("pay/x", "a", 10 * MINUTE_MS)).token();
    for deny_above in [true, false] {
        let settings = json!({"max_ttl_ms": 5 * MINUTE_MS, "deny_above": deny_above});
        client.enforce("cap", "ttl-limits", "pay/**", settings);
        assert_eq!(set_ttl(&mut client, token, 11).problem(403, "policy_denied")["binding"], "cap");
        let raise =
            json!({"op": "renew", "resource": "pay/x", "token": token, "ttl_ms": 11 * MINUTE_MS});
        assert_eq!(client.batch(&[raise])[0]["status"], 403);
        set_ttl(&mut client, token, 10).ok();
        assert!(client.renew("pay/x", token).valid_for().as_secs() > 8 * 60);
    }
    // A freeze is no cap.
    client.enforce("freeze", "allow-list", "pay/**", json!({"clients": ["nobody"]}));
    set_ttl(&mut client, token, 1).ok();
    set_ttl(&mut client, token, 5).ok();
    set_ttl(&mut client, token, 6).problem(403, "policy_denied");

    client.let_go("pay/x", token);
    expect_ok(&server, &["policy", "unbind", "freeze"]);
    let token = client.acquire(&plain("pay/x")).token();
    client.enforce("cap", "allow-list", "pay/**", json!({"clients": ["nobody"]}));
    set_ttl(&mut client, token, 60).problem(403, "policy_denied");
    expect_ok(&server, &["policy", "unbind", "cap"]);
    set_ttl(&mut client, token, 60).ok();

    // A rule can deny a TTL that is within the cap of another binding.
    client.let_go("pay/x", token);
    client.enforce("wide", "ttl-limits", "pay/**", json!({"max_ttl_ms": 60 * MINUTE_MS}));
    client.enforce("narrow", "cel", "pay/**", json!({"rules": ["ttl <= duration('2m')"]}));
    let token = client.acquire(&ask("pay/x", "a", MINUTE_MS)).token();
    set_ttl(&mut client, token, 2).ok();
    set_ttl(&mut client, token, 3).problem(403, "policy_denied");
}

#[test]
fn a_back_test_and_enforce_name_those_who_came_before_the_recording() {
    let server = crate::server();
    let mut client = server.client();
    let token = client.acquire(&plain("pay/long")).token();
    client.acquire(&ask("pay/short", "a", MINUTE_MS)).token();
    client.acquire(&plain("other/long")).token();
    let _waiting = server.enqueue(&with(plain("pay/short"), json!({"wait_ms": 60_000})), 1);
    client
        .bind("cap", &with(enforced("ttl-limits", "pay/**", json!({})), json!({"mode": "shadow"})))
        .ok();

    let backtest = ["policy", "backtest", "ttl-limits", "--binding", "cap"];
    let affected = &document(&server, &backtest)["present"]["affected"];
    assert_eq!(
        [&affected[0]["token"], &affected[1]["resource"]],
        [&json!(token), &json!("pay/short")]
    );
    for command in [&backtest[..], &["policy", "enforce", "cap"]] {
        let said = expect_ok(&server, command);
        assert!(
            said.contains("1 of 2 holders, and 1 of 1 waiter") && said.contains("pay/long"),
            "{said}"
        );
    }
}
