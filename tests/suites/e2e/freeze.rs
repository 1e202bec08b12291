//! Pauses longer than a TTL: a frozen server and a suspended client.

use std::time::Duration;

use leasehold_harness::{ask, ask_on, eventually, json, within};

use crate::server;

#[test]
fn a_server_that_was_frozen_for_longer_than_the_ttl_expires_nothing_early() {
    let server = server();
    let mut client = server.client();
    let tokens = client.acquire_all((0..20).map(|i| format!("r{i}")), "a", 2_000);
    let mut waiter = server.enqueue(&ask("r0", "b", 2_000), 1);

    server.freeze();
    std::thread::sleep(Duration::from_millis(5_000));
    server.thaw();

    // The outage extends every lease.
    for (i, token) in tokens.iter().enumerate() {
        let renewal = client.renew(&format!("r{i}"), *token);
        assert_eq!(renewal.status, 200, "{renewal}");
    }
    assert!(!waiter.has_answer(), "the lock was given away");
    // Unrenewed leases still expire.
    assert_eq!(waiter.finish().ok()["client_id"], "b");
}

#[test]
fn what_was_asked_during_a_freeze_is_done_after_it() {
    let server = server();
    let mut clients: Vec<_> = (0..16).map(|_| server.client()).collect();
    for round in 0..3 {
        server.freeze();
        for (i, client) in clients.iter_mut().enumerate() {
            client.begin_acquire(&ask(&format!("r{round}/{i}"), "a", 60_000));
        }
        // Longer than an election takes.
        std::thread::sleep(Duration::from_millis(1_500));
        server.thaw();
        for client in &mut clients {
            client.finish().ok();
        }
    }
}

#[test]
fn a_client_suspended_beyond_its_ttl_learns_that_its_grant_ended() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 500)).token();
    let lease = client.open_lease("a", 3_000);
    let held = client.acquire(&ask_on("s", "a", &lease)).token();
    let mut other = server.client();
    for resource in ["r", "s"] {
        eventually("the service gives it up", || other.lock(resource)["state"] == "free");
    }

    client.keep_alive(&lease).problem(410, "lease_ended");
    assert_eq!(client.renew("s", held).problem(410, "grant_ended")["how"], "expired");
    let problem = client.renew("r", token).problem(410, "grant_ended");
    assert_eq!(problem["how"], "expired");
}

#[test]
fn a_worker_that_pauses_past_its_lease_learns_that_its_token_is_not_current() {
    let server = server();
    let (mut a, mut b) = (server.client(), server.client());
    let current = |token: u64| {
        let check = json!({"resource": "invoice/42", "token": token});
        server.client().post("/v1/fence/check", &check).ok()
    };

    let old = a.acquire(&ask("invoice/42", "a", 3_000)).token();
    assert_eq!(current(old)["current"], true);

    // A pauses. B gets the lock only after A's lease expires.
    b.acquire(&ask("invoice/42", "b", 10_000)).problem(409, "held");
    let new = within(Duration::from_secs(60), "b gets the lock", || {
        let answer = b.acquire(&ask("invoice/42", "b", 10_000));
        (answer.status == 200).then(|| answer.token())
    });

    assert!(new > old, "{new} must be higher than {old}");
    let check = current(old);
    assert_eq!((&check["current"], &check["highest_token"]), (&json!(false), &json!(new)));
    assert_eq!(current(new)["current"], true);
    let late = a.release("invoice/42", old).problem(410, "grant_ended");
    assert_eq!((&late["how"], &late["token"]), (&json!("expired"), &json!(old)));
}
