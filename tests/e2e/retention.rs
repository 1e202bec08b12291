//! Retention of ended requests and grants, by count and by age.

use std::time::{Duration, Instant};

use leasehold_harness::{Client, Response, Value, ask, eventually, json, with};

use crate::configured;

fn named(client: &str, request_id: &str) -> Value {
    let resource = format!("{client}/{request_id}");
    with(ask(&resource, client, 60_000), json!({"request_id": request_id}))
}

/// Acquires, releases and returns the token.
#[track_caller]
fn cycle(client: &mut Client, body: &Value) -> u64 {
    let token = client.acquire(body).token();
    client.let_go(body["resource"].as_str().expect("a name"), token);
    token
}

#[track_caller]
fn assert_remembered(client: &mut Client, body: &Value, token: u64) {
    let problem = client.acquire(body).problem(410, "grant_ended");
    assert_eq!((&problem["how"], &problem["token"]), (&json!("released"), &json!(token)));
}

#[test]
fn of_one_client_the_oldest_ended_request_is_forgotten_and_others_keep_theirs() {
    let server = configured().flag("--client-remembered-max", 3).start();
    let mut client = server.client();
    let other = cycle(&mut client, &named("other", "0"));
    let tokens: Vec<u64> =
        (0..5).map(|i| cycle(&mut client, &named("a", &i.to_string()))).collect();
    for i in [2, 3, 4] {
        assert_remembered(&mut client, &named("a", &i.to_string()), tokens[i]);
    }
    assert_remembered(&mut client, &named("other", "0"), other);
    // A forgotten id is a new request. While live, it evicts no ended request.
    assert!(client.acquire(&named("a", "0")).token() > tokens[4]);
    assert_remembered(&mut client, &named("a", "2"), tokens[2]);
}

#[test]
fn of_all_clients_the_oldest_ended_request_is_forgotten() {
    let server = configured().flag("--remembered-max", 5).start();
    let mut client = server.client();
    let bodies: Vec<Value> = (0..20).map(|i| named(&format!("c{i}"), "1")).collect();
    let tokens: Vec<u64> = bodies.iter().map(|body| cycle(&mut client, body)).collect();
    assert_remembered(&mut client, &bodies[19], tokens[19]);
    assert!(client.acquire(&bodies[0]).token() > tokens[19]);
    assert_remembered(&mut client, &bodies[19], tokens[19]);
    eventually("the metric says so", || client.metric("leasehold_remembered_requests") <= 5);
}

/// Asserts the response for an ended grant whose record is gone.
#[track_caller]
fn assert_known_to_have_ended(answer: &Response) {
    let problem = answer.problem(410, "grant_ended");
    assert!(problem["how"].is_null(), "nobody can know how any more: {problem}");
    assert!(problem["ended_at"].is_null(), "nobody can know when any more: {problem}");
}

#[test]
fn a_release_repeated_after_the_record_was_pushed_out_by_newer_ones_says_that_the_grant_ended() {
    let server = configured().flag("--history-max", 50).start();
    let mut client = server.client();
    let first = cycle(&mut client, &ask("first", "a", 60_000));
    let repeat = client.release("first", first);
    assert_eq!(repeat.ok()["reason"], "already_released", "{repeat}");
    for i in 0..200 {
        cycle(&mut client, &ask(&format!("r{i}"), "a", 60_000));
    }
    eventually("the oldest record is gone", || {
        cycle(&mut client, &ask("more", "a", 60_000));
        client.release("first", first).status != 200
    });
    assert_known_to_have_ended(&client.release("first", first));
    assert_known_to_have_ended(&client.renew("first", first));
    // A token that was never issued gets a different error.
    client.release("first", first + 1_000_000).problem(409, "not_holder");
    let newest = cycle(&mut client, &ask("first", "a", 60_000));
    assert_eq!(client.release("first", newest).ok()["reason"], "already_released");
    assert!(newest > first);
}

#[test]
fn a_release_repeated_after_the_record_grew_too_old_says_that_the_grant_ended() {
    let server = configured().flag("--history-ms", 1_500).start();
    let mut client = server.client();
    let token = cycle(&mut client, &ask("r", "a", 60_000));
    // Retention does not apply to a live grant.
    let live = client.acquire(&ask("live", "a", 60_000)).token();
    assert_eq!(client.release("r", token).ok()["reason"], "already_released");
    eventually("the record is gone", || client.release("r", token).status != 200);
    assert_known_to_have_ended(&client.release("r", token));
    eventually("the metric says so", || client.metric("leasehold_history_records") == 0);
    client.let_go("live", live);
}

#[test]
fn an_ended_request_is_remembered_for_its_time_and_then_forgotten() {
    const KEPT: Duration = Duration::from_secs(3);
    let server = configured().flag("--remember-ms", KEPT.as_millis()).start();
    let mut client = server.client();
    let body = with(ask("r", "a", 60_000), json!({"request_id": "1"}));
    let token = client.acquire(&body).token();
    let ended = Instant::now();
    client.let_go("r", token);
    let mut again = 0;
    // A retry is refused until the request id is forgotten.
    eventually("the request is forgotten", || {
        let answer = client.acquire(&body);
        if answer.status != 200 {
            assert_eq!(answer.problem(410, "grant_ended")["token"], token);
            return false;
        }
        again = answer.token();
        true
    });
    let kept = ended.elapsed();
    assert!(again > token, "{again} is not above {token}");
    assert!(kept >= KEPT, "it was forgotten after {kept:?}");
}

#[test]
fn remembered_requests_expire_on_an_idle_node() {
    let server = configured().flag("--remember-ms", 1_000).start();
    let mut client = server.client();
    for i in 0..10 {
        let more = json!({"request_id": i.to_string()});
        let token = client.acquire(&with(ask("r", "a", 60_000), more)).token();
        client.let_go("r", token);
    }
    eventually("they are counted", || client.metric("leasehold_remembered_requests") > 0);
    eventually("all are forgotten", || client.metric("leasehold_remembered_requests") == 0);
    eventually("the client is", || client.metric("leasehold_clients") == 0);
}
