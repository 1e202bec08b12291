//! History retention while the server's wall clock is wrong.

use leasehold_harness::{Server, WallClock, ask, eventually, json, with};

use crate::configured;

const HUNDRED_DAYS: i64 = 100 * 86_400;

fn start(clock: &WallClock) -> Server {
    let builder = configured().flag("--remember-ms", 1_000);
    clock.environment().iter().fold(builder, |all, (name, value)| all.env(name, value)).start()
}

/// Takes and releases a lock, and waits until retention has run after that.
fn cycle(server: &Server, resource: &str) {
    let mut client = server.client();
    let body = with(ask(resource, "a", 60_000), json!({"request_id": resource}));
    let token = client.acquire(&body).token();
    client.let_go(resource, token);
    eventually("the request is forgotten", || client.acquire(&body).status == 200);
}

fn attention(server: &Server) -> String {
    server.client().get("/v1/attention").ok().to_string()
}

#[track_caller]
fn assert_on_record(server: &Server, resource: &str) {
    let grants = server.client().get(&format!("/v1/grants?resource={resource}")).ok();
    let items = grants["items"].as_array().expect("a list");
    assert!(items.iter().any(|grant| grant["how"] == "released"), "{grants}");
}

fn with_old_grant(clock: &WallClock) -> Server {
    let server = start(clock);
    let token = server.client().acquire(&ask("old", "a", 60_000)).token();
    server.client().let_go("old", token);
    server
}

#[test]
#[ignore = "needs libfaketime"]
fn a_jump_that_is_reverted_is_reported_and_leaves_the_record_alone() {
    let clock = WallClock::default();
    let mut server = with_old_grant(&clock);
    clock.step(HUNDRED_DAYS);
    eventually("the jump is reported", || attention(&server).contains("100 days ahead"));
    cycle(&server, "during");
    clock.step(0);
    eventually("its end is reported", || attention(&server).contains("came back"));
    server.crash_and_restart();
    assert_on_record(&server, "old");
    assert!(!attention(&server).contains("stamps_ahead"));
}

#[test]
#[ignore = "needs libfaketime"]
fn a_start_in_the_future_keeps_the_history_and_its_stamps_are_reported() {
    let clock = WallClock::default();
    let mut server = with_old_grant(&clock);
    server.kill9();
    clock.step(HUNDRED_DAYS);
    server.restart();
    cycle(&server, "during");
    server.kill9();
    clock.step(0);
    server.restart();
    assert_on_record(&server, "old");
    assert!(attention(&server).contains("stamps_ahead"));
}
