//! Every way in which a wait ends.

use std::time::{Duration, Instant};

use leasehold_harness::{Value, ask, by_tier, eventually, json, with};

use crate::{HOUR_MS, configured, server};

/// How long a disconnected waiter keeps its ticket.
const WINDOW: Duration = Duration::from_secs(2);

fn patient(resource: &str, client: &str, more: Value) -> Value {
    with(with(ask(resource, client, HOUR_MS), json!({"wait_ms": 60_000})), more)
}

#[test]
fn a_waiter_gets_the_lock_with_the_release_and_learns_how_long_it_waited() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", 10_000)).token();
    let asked = Instant::now();
    let mut waiter = server.enqueue(&patient("r", "b", json!({})), 1);
    holder.let_go("r", token);
    let grant = waiter.finish();
    assert!(grant.token() > token);
    let waited = grant.ok()["waited_ms"].as_u64().expect("a number");
    assert!(u128::from(waited) <= asked.elapsed().as_millis(), "{grant}");
    // Validity counts from the request, so it includes the wait.
    let valid = grant.ok()["valid_for_ms"].as_u64().expect("a number");
    assert!(valid + 25 >= (HOUR_MS + waited) * 9 / 10, "{grant}");
}

#[test]
fn a_wait_that_times_out_says_so_and_leaves_the_line_before() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("r", "a", HOUR_MS)).token();
    let answer = client.acquire(&patient("r", "b", json!({"wait_ms": 300})));
    let problem = answer.problem(409, "wait_timeout");
    assert!(answer.received - answer.sent >= Duration::from_millis(300));
    assert!(problem["waited_ms"].as_u64() >= Some(300), "{problem}");
    assert_eq!(problem["position"], 1, "{problem}");
    assert_eq!(problem["holders"][0]["client_id"], "a", "{problem}");
    assert_eq!(client.queue_length("r"), 0);
}

#[test]
fn a_waiter_that_hangs_up_without_a_request_id_leaves_the_line_at_once() {
    let server = configured().flag("--claim-window-ms", HOUR_MS).start();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let gone = server.enqueue(&patient("r", "b", json!({})), 1);
    let mut next = server.enqueue(&patient("r", "c", json!({})), 2);
    drop(gone);
    eventually("the line shortens", || holder.queue_length("r") == 1);
    holder.let_go("r", token);
    assert_eq!(next.finish().ok()["client_id"], "c");
}

#[test]
fn a_waiter_that_hangs_up_with_a_request_id_finds_its_place_again() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let body = patient("r", "b", json!({"request_id": "1"}));
    let gone = server.enqueue(&body, 1);
    let mut behind = server.enqueue(&patient("r", "c", json!({})), 2);
    drop(gone);
    let mut back = server.client();
    back.begin_acquire(&body);
    let line = holder.lock("r");
    assert_eq!(line["queue"][0]["client_id"], "b", "{line}");
    assert_eq!(line["queue_length"], 2, "{line}");
    // A late report of the old connection's loss must not detach the new one.
    std::thread::sleep(WINDOW + Duration::from_millis(500));
    holder.let_go("r", token);
    let grant = back.finish();
    assert_eq!(grant.ok()["client_id"], "b");
    holder.let_go("r", grant.token());
    assert_eq!(behind.finish().ok()["client_id"], "c");
}

#[test]
fn the_place_of_a_waiter_that_does_not_come_back_is_kept_for_one_window_only() {
    let server = server();
    let mut holder = server.client();
    holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let gone = server.enqueue(&patient("r", "b", json!({"request_id": "1"})), 1);
    let hung_up = Instant::now();
    drop(gone);
    eventually("the place is given up", || holder.queue_length("r") == 0);
    let kept = hung_up.elapsed();
    assert!(kept > WINDOW / 2, "kept for {kept:?}");
}

#[test]
fn a_waiter_that_is_away_is_passed_over_but_not_forgotten() {
    let server = configured().flag("--claim-window-ms", HOUR_MS).start();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let body = patient("r", "b", json!({"request_id": "1", "keep_place": true, "wait_ms": 100}));
    let mut away = server.client();
    away.acquire(&body).problem(409, "wait_timeout");
    assert_eq!(holder.queue_length("r"), 1, "its place is kept");
    let mut here = server.enqueue(&patient("r", "c", json!({})), 2);
    holder.let_go("r", token);
    let grant = here.finish();
    assert_eq!(grant.ok()["client_id"], "c", "only who is there is served");

    let mut last = server.enqueue(&patient("r", "d", json!({})), 2);
    assert_eq!(holder.lock("r")["queue"][0]["client_id"], "b");
    away.begin_acquire(&with(body, json!({"wait_ms": 60_000})));
    eventually("it is there again", || holder.lock("r")["queue"][0]["attached"] == true);
    holder.let_go("r", grant.token());
    holder.let_go("r", away.finish().token());
    assert_eq!(last.finish().ok()["client_id"], "d");
}

#[test]
fn a_waiter_that_never_reads_its_grant_delays_the_next_by_its_ttl() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let silent = server.enqueue(&patient("r", "b", json!({"ttl_ms": 1_500})), 1);
    let mut next = server.enqueue(&patient("r", "c", json!({})), 2);
    let released = Instant::now();
    holder.let_go("r", token);
    assert_eq!(next.finish().ok()["client_id"], "c");
    let delay = released.elapsed();
    assert!(delay >= Duration::from_millis(1_500), "the silent one lost its lock after {delay:?}");
    drop(silent);
}

#[test]
fn a_grant_that_must_be_claimed_passes_on_if_unclaimed() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let long_claim = json!({"claim_ms": 3_000});
    let mut careless = server.enqueue(&patient("r", "b", json!({"claim_ms": 700})), 1);
    let mut careful = server.enqueue(&patient("r", "c", long_claim.clone()), 2);
    holder.let_go("r", token);
    let lost = careless.finish().token();
    let kept = careful.finish().token();
    assert_eq!(holder.renew("r", lost).problem(410, "grant_ended")["how"], "passed_on");
    holder.renew("r", kept).ok();
    holder.acquire(&patient("later", "d", long_claim)).token();
    eventually("a later claim window ends", || holder.lock("later")["state"] == "free");
    assert_eq!(holder.holders("r"), [kept], "it was claimed");
}

/// After a failover, an attempt that the client has given up can arrive behind its repeat.
#[test]
fn a_waiter_whose_place_a_late_attempt_has_given_up_is_told_to_repeat() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let request = patient("r", "b", json!({"request_id": "1"}));
    let mut waiter = server.enqueue(&request, 1);
    let late = with(request.clone(), json!({"wait_ms": 50}));
    holder.acquire(&late).problem(409, "wait_timeout");
    assert_eq!(waiter.finish().json()["code"], "outcome_unknown");

    let mut waiter = server.enqueue(&request, 1);
    holder.let_go("r", token);
    assert!(waiter.finish().token() > token);
}

#[test]
fn a_cancelled_wait_ends_at_once_and_leaves_the_line() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "a", HOUR_MS)).token();
    let mut waiter = server.enqueue(&patient("r", "b", json!({"request_id": "1"})), 1);
    let cancel = json!({"client_id": "b", "request_id": "1"});
    assert_eq!(holder.post("/v1/cancel-wait", &cancel).ok()["cancelled"], true);
    assert_eq!(holder.queue_length("r"), 0);
    waiter.finish().problem(404, "not_found");
    // Cancelling is idempotent.
    assert_eq!(holder.post("/v1/cancel-wait", &cancel).ok()["cancelled"], false);
    holder.let_go("r", token);
    assert_eq!(holder.lock("r")["state"], "free");
}

#[test]
fn a_withdrawn_request_gets_nothing_even_after_a_restart() {
    let mut server = server();
    let mut client = server.client();
    let request = |id: &str| patient("r", "a", json!({"request_id": id}));
    client.acquire(&request("holding")).token();
    let mut waiter = server.enqueue(&request("waiting"), 1);
    let states = ["unknown", "waiting", "holding"];
    for id in states {
        let body = json!({"resource": "r", "client_id": "a", "request_id": id});
        assert_eq!(client.post("/v1/withdraw", &body).ok(), json!({"request_id": id, "was": id}));
        assert_eq!(client.post("/v1/withdraw", &body).ok()["was"], "ended");
    }
    waiter.finish().problem(404, "not_found");

    server.crash_and_restart();
    for id in states {
        server.client().acquire(&request(id)).problem(410, "grant_ended");
    }
    assert_eq!(server.client().lock("r")["state"], "free");
}

#[test]
fn shared_holders_go_together_and_an_exclusive_waiter_stops_later_ones() {
    let server = server();
    let mut client = server.client();
    let shared = json!({"mode": "shared"});
    let one = client.acquire(&with(ask("r", "s1", 30_000), shared.clone())).token();
    let two = client.acquire(&with(ask("r", "s2", 30_000), shared.clone())).token();
    assert_eq!(client.holders("r").len(), 2);
    let mut writer = server.enqueue(&patient("r", "x", json!({})), 1);
    let mut third = server.enqueue(&patient("r", "s3", shared.clone()), 2);
    let mut fourth = server.enqueue(&patient("r", "s4", shared), 3);
    client.let_go("r", one);
    assert!(!writer.has_answer(), "one shared holder is left");
    client.let_go("r", two);
    let grant = writer.finish();
    assert!(!third.has_answer() && !fourth.has_answer(), "the writer is alone");
    client.let_go("r", grant.token());
    let tokens = [third.finish().token(), fourth.finish().token()];
    let mut holders = client.holders("r");
    holders.sort_unstable();
    assert_eq!(holders, tokens);
}

#[test]
fn a_lone_waiter_times_out_many_times_in_a_row() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("r", "holder", 600_000)).token();
    // The node is idle, so no other command flushes the batch. The shortest waits end before their
    // commands commit.
    for round in 0..by_tier(50u64, 200) {
        let wait_ms = [1, 2, 5, 20, 100][round as usize % 5];
        let wait = with(ask("r", "waiter", 10_000), json!({"wait_ms": wait_ms}));
        let answer = client.acquire(&wait);
        // Leaving the queue is a separate log entry, which must commit too.
        assert_eq!(answer.status, 409, "round {round}: {answer}");
        let problem = answer.problem(409, "wait_timeout");
        assert!(problem["waited_ms"].as_u64() >= Some(wait_ms), "round {round}: {problem}");
        let took = answer.received - answer.sent;
        assert!(took >= Duration::from_millis(wait_ms), "round {round}: {took:?}");
    }
    assert_eq!(client.queue_length("r"), 0);
}
