//! Draining, and the queues after a restart.

use std::time::Duration;

use leasehold_harness::{Client, Server, Value, ask, eventually, json, with};

use crate::{HOUR_MS, configured};

/// Only a stop that hangs reaches this.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node on which a stop that waits for a connection, or a lock that waits for a departed client,
/// waits for an hour.
fn server() -> Server {
    let flags = ["--drain-ms", "--idle-timeout-ms", "--claim-window-ms"];
    flags.iter().fold(configured(), |node, flag| node.flag(flag, HOUR_MS)).start()
}

fn patient(client: &str, more: Value) -> Value {
    with(with(ask("r", client, HOUR_MS), json!({"wait_ms": 60_000})), more)
}

#[track_caller]
fn line(client: &mut Client) -> Vec<String> {
    let lock = client.lock("r");
    let queue = lock["queue"].as_array().cloned().unwrap_or_default();
    queue.iter().filter_map(|ticket| ticket["client_id"].as_str()).map(str::to_owned).collect()
}

#[test]
fn after_a_stop_a_named_waiter_finds_its_place_again_and_a_nameless_one_has_left() {
    let mut server = server();
    let token = server.client().acquire(&ask("r", "a", 60_000)).token();
    let named = patient("named", json!({"request_id": "1"}));
    let mut first = server.enqueue(&patient("nameless", json!({})), 1);
    let mut second = server.enqueue(&named, 2);
    let mut third = server.enqueue(&patient("nameless too", json!({})), 3);
    server.begin_stop();
    for waiter in [&mut first, &mut second, &mut third] {
        waiter.finish().problem(503, "shutting_down");
    }
    let status = server.finish_stop(TIMEOUT);
    assert!(status.success(), "{status}");

    server.restart();
    let mut client = server.client();
    let mut back = server.client();
    back.begin_acquire(&named);
    // A ticket without a request id cannot be reattached, so it is removed.
    eventually("only the named one is in line", || line(&mut client) == ["named"]);
    client.let_go("r", token);
    let grant = back.finish();
    assert_eq!(grant.ok()["client_id"], "named");
    // No other ticket may get the lock.
    client.let_go("r", grant.token());
    assert_eq!(client.lock("r")["state"], "free");
    assert_eq!(client.lock("r")["last_token"], grant.token());
}

#[test]
fn a_release_right_after_a_restart_grants_to_no_departed_waiter() {
    let mut server = server();
    let token = server.client().acquire(&ask("r", "a", 60_000)).token();
    let mut waiters = [
        server.enqueue(&patient("nameless", json!({})), 1),
        server.enqueue(&patient("named", json!({"request_id": "1"})), 2),
    ];
    server.begin_stop();
    for waiter in &mut waiters {
        waiter.finish().problem(503, "shutting_down");
    }
    server.finish_stop(TIMEOUT);

    server.restart();
    let mut client = server.client();
    client.let_go("r", token);
    let lock = client.lock("r");
    assert_eq!((&lock["state"], &lock["last_token"]), (&json!("free"), &json!(token)), "{lock}");
    // Detached tickets do not delay a live waiter.
    let grant = client.acquire(&patient("live", json!({})));
    assert_eq!(grant.ok()["client_id"], "live");
}

/// Each waiter leaves by an entry of its own, so the release can still reach one that has not left.
#[test]
fn a_release_during_the_stop_is_done_or_refused_and_grants_to_nobody_who_was_sent_away() {
    let mut server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", 60_000)).token();
    let mut waiters: Vec<Client> = (1..=5)
        .map(|i| server.enqueue(&patient(&format!("w{i}"), json!({"request_id": "1"})), i))
        .collect();
    server.begin_stop();
    // This response proves that the drain began before the release.
    waiters[0].finish().problem(503, "shutting_down");
    let release = holder.try_post("/v1/release-lock", &json!({"resource": "r", "token": token}));
    let mut granted = Vec::new();
    for waiter in &mut waiters[1..] {
        let answer = waiter.finish();
        match answer.status {
            200 => granted.push(answer.token()),
            _ => drop(answer.problem(503, "shutting_down")),
        }
    }
    let status = server.finish_stop(TIMEOUT);
    assert!(status.success(), "{status}");

    server.restart();
    let mut client = server.client();
    match release {
        Ok(answer) if answer.status == 200 => {}
        Ok(answer) => {
            answer.problem(503, "shutting_down");
            assert_eq!(client.holders("r"), [token]);
            client.let_go("r", token);
        }
        // The outcome is unknown, so a retry must succeed either way.
        Err(_) => drop(client.release("r", token).ok()),
    }
    assert_eq!(client.holders("r"), granted, "who was told to come back later must not hold it");
    assert_eq!(client.lock("r")["last_token"], token + granted.len() as u64);
}

/// The node never saw these waiters disconnect, so one may get a grant and cost its TTL. If each
/// did, they would outlast the live one's wait of a minute.
#[test]
fn ghosts_of_a_killed_node_delay_a_live_waiter_by_their_ttl_at_most() {
    let mut server = server();
    let token = server.client().acquire(&ask("r", "a", 60_000)).token();
    let ghosts: Vec<Client> = (1..=40)
        .map(|i| {
            // Only a ticket with a request id can be reattached.
            let more = if i % 2 == 0 { json!({"request_id": "1"}) } else { json!({}) };
            let body = with(patient(&format!("g{i}"), more), json!({"ttl_ms": 5_000}));
            server.enqueue(&body, i)
        })
        .collect();
    server.kill9();
    drop(ghosts);

    server.restart();
    let mut client = server.client();
    let mut live = server.client();
    live.begin_acquire(&patient("live", json!({})));
    eventually("it is in line", || line(&mut client).iter().any(|who| who == "live"));
    client.let_go("r", token);
    assert_eq!(live.finish().ok()["client_id"], "live");
}

#[test]
fn a_drain_answers_waiters_and_exits_with_success() {
    let mut server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 60_000)).token();
    let mut waiters: Vec<Client> = (0..20)
        .map(|i| {
            let mut waiter = server.client();
            let more = json!({"wait_ms": 60_000, "request_id": "1"});
            waiter.begin_acquire(&with(ask("r", &format!("w{i}"), 60_000), more));
            waiter
        })
        .collect();
    eventually("all are in line", || client.queue_length("r") == 20);

    server.begin_stop();
    for waiter in &mut waiters {
        waiter.finish().problem(503, "shutting_down");
    }
    // Idle connections must not delay the exit.
    let status = server.finish_stop(TIMEOUT);
    assert!(status.success(), "{status}");

    server.restart();
    assert_eq!(server.client().holders("r"), [token]);
}

#[test]
fn a_stop_does_not_wait_for_idle_connections() {
    let mut server = server();
    let (_silent, mut idle) = (server.client(), server.client());
    idle.lock("r");
    server.begin_stop();
    let status = server.finish_stop(TIMEOUT);
    assert!(status.success(), "{status}");
}

#[test]
fn a_second_process_on_the_same_data_is_refused_and_harms_nothing() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 60_000)).token();

    let refused = server.second().expect_err("two processes on one data directory");
    assert!(!refused.status.success(), "{refused:?}");
    let dir = server.data_dir().to_string_lossy();
    assert!(refused.output.contains(&*dir), "it names the directory: {refused:?}");
    assert!(refused.output.contains("process"), "it names the reason: {refused:?}");
    assert!(!refused.output.contains("panicked"), "{refused:?}");

    client.let_go("r", token);
}
