//! The gate: what is refused at once, what goes first, and what is never begun.

use std::time::{Duration, Instant};

use leasehold_harness::{
    Builder, Client, Server, Value, ask, eventually, json, leasehold_bin, slow_sync, with, within,
};
use tempfile::TempDir;

use crate::{HOUR_MS, configured, server};

/// A server whose syncs can be slowed.
struct Slowed {
    server: Server,
    tools: TempDir,
}

impl Slowed {
    fn start(builder: Builder) -> Self {
        let tools = tempfile::tempdir().expect("a directory");
        let builder = builder.env("LD_PRELOAD", &slow_sync(tools.path()));
        Self { server: builder.env("SLOW_SYNC_FILE", &tools.path().join("speed")).start(), tools }
    }

    fn set(&self, speed: impl ToString) {
        std::fs::write(self.tools.path().join("speed"), speed.to_string()).expect("it is writable");
    }

    /// Sends an acquire, and returns when it is the `nth` in flight.
    fn begin(&self, body: &Value, nth: u64) -> Client {
        let mut client = self.server.client();
        client.begin_acquire(body);
        self.await_in_flight(nth);
        client
    }

    fn await_in_flight(&self, count: u64) {
        let mut observer = self.server.client();
        eventually("the seats are as expected", || {
            gate(&mut observer)["now"]["in_flight"] == count
        });
    }
}

fn gate(client: &mut Client) -> Value {
    client.get("/v1/gate").ok()
}

fn waiter(resource: &str, client: &str, wait_ms: u64) -> Value {
    with(ask(resource, client, HOUR_MS), json!({"wait_ms": wait_ms}))
}

fn release(resource: &str, token: u64) -> Value {
    json!({"op": "release", "resource": resource, "token": token})
}

#[test]
fn holders_that_wait_for_a_stalled_log_are_not_refused_as_slow() {
    let slowed = Slowed::start(configured());
    let mut client = slowed.server.client();
    let target = br#"{"hold_target_ms":4000}"#;
    client.call("PUT", "/v1/domains?domain=pay", &[("If-None-Match", "*")], target).ok();
    let acquire = |name: &str| ask(&format!("pay/{name}"), "shop", HOUR_MS);
    let began = Instant::now();
    let pass_until =
        |ms| std::thread::sleep(Duration::from_millis(ms).saturating_sub(began.elapsed()));
    for nth in 0..4 {
        client.acquire(&acquire(&format!("old-{nth}"))).token();
    }
    pass_until(2_000);
    client.acquire(&acquire("newer")).token();
    slowed.set(HOUR_MS);
    let _stalled = slowed.begin(&acquire("stalled"), 1);

    // By now the old holders have outlasted the target, and the newer one half of it.
    pass_until(5_500);
    slowed.begin(&acquire("admitted"), 2);
}

#[test]
fn a_herd_is_refused_before_its_first_contender_is_synced() {
    let slowed = Slowed::start(configured().flag("--queue-max", 3));
    slowed.set(HOUR_MS);
    let _herd: Vec<_> =
        (1..=4).map(|n| slowed.begin(&waiter("r", &n.to_string(), 60_000), n)).collect();
    let refused = slowed.server.client().acquire(&waiter("r", "5", 60_000)).problem(429, "shed");
    assert_eq!(json!([refused["reason"], refused["queue_length"]]), json!(["queue_full", 3]));
    // Readers of a free lock need no place in its queue.
    let reader = with(waiter("free", "reader", 60_000), json!({"mode": "shared"}));
    let _readers: Vec<_> = (5..=10).map(|nth| slowed.begin(&reader, nth)).collect();
}

#[test]
fn a_clients_waiters_count_before_they_are_synced() {
    let slowed = Slowed::start(configured().flag("--client-waiters-max", 2));
    let mut client = slowed.server.client();
    client.acquire_all(["a", "b", "c"].map(str::to_owned), "holder", HOUR_MS);
    slowed.set(HOUR_MS);
    let _waits =
        [("a", 1), ("b", 2)].map(|(name, nth)| slowed.begin(&waiter(name, "w", 60_000), nth));
    assert_eq!(client.acquire(&waiter("c", "w", 60_000)).problem(429, "shed")["reason"], "client");
}

#[test]
fn tries_that_arrive_together_cost_one_entry() {
    let slowed = Slowed::start(configured());
    let commands = || slowed.server.client().metric("leasehold_batch_commands_sum");
    slowed.server.client().acquire(&ask("warm", "a", HOUR_MS)).token();
    let (before, mut clients) = (commands(), [(); 30].map(|()| slowed.server.client()));
    slowed.set(500);
    for (nth, client) in clients.iter_mut().enumerate() {
        client.begin_acquire(&ask("r", &nth.to_string(), HOUR_MS));
    }
    let mut statuses = clients.map(|mut client| client.finish().status);
    statuses.sort_unstable();
    assert_eq!((statuses[0], &statuses[1..]), (200, &[409; 29][..]));
    assert_eq!(commands() - before, 1);
}

#[test]
fn a_request_that_ends_in_the_queue_is_told_that_nothing_was_done() {
    let slowed = Slowed::start(configured());
    slowed.set(HOUR_MS);
    let _first = slowed.begin(&ask("first", "a", HOUR_MS), 1);
    let mut client = slowed.server.client();
    for (path, body) in [
        ("/v1/acquire-lock", ask("r", "a", HOUR_MS)),
        ("/v1/acquire-lock", waiter("r", "a", 10)),
        ("/v1/acquire-lock", waiter("r", "a", 60_000)),
        ("/v1/leases", json!({"client_id": "a", "ttl_ms": HOUR_MS})),
    ] {
        let timeout = [("Leasehold-Timeout-Ms", "300")];
        let refused = client.call("POST", path, &timeout, body.to_string().as_bytes());
        assert_eq!(refused.problem(503, "overloaded")["reason"], "timeout", "{body}");
        assert_eq!(gate(&mut client)["now"]["in_flight"], 1);
    }
    drop(slowed.begin(&ask("r", "gone", HOUR_MS), 2));
    slowed.await_in_flight(1);
}

#[test]
fn the_limit_spares_other_domains_repeats_and_the_connection() {
    let slowed = Slowed::start(configured().flag("--propose-queue-max", 4));
    let mut client = slowed.server.client();
    let repeated = with(ask("flood/kept", "a", HOUR_MS), json!({"request_id": "1"}));
    client.acquire(&repeated).token();
    slowed.set(HOUR_MS);
    let flood = |nth: u64| ask(&format!("flood/{nth}"), "a", HOUR_MS);
    let _flood: Vec<_> = (1..=5).map(|nth| slowed.begin(&flood(nth), nth)).collect();
    for _ in 0..2 {
        let refused = client.acquire(&flood(6));
        assert_eq!(refused.problem(503, "overloaded")["reason"], "limit");
        assert_eq!(
            (refused.header("retry-after"), refused.header("connection")),
            (Some("1"), None)
        );
    }
    assert_eq!(client.metric("leasehold_gate_refusal_seconds_count"), 2);
    let _others = (slowed.begin(&ask("calm/1", "a", HOUR_MS), 6), slowed.begin(&repeated, 7));
}

#[test]
fn the_limit_follows_a_slow_disk_and_names_the_flood() {
    let slowed = Slowed::start(Server::builder(leasehold_bin()));
    // About 50 acquires a second.
    slowed.set("20 0.25");
    let (mut floods, mut calm, mut sent) =
        ([(); 4].map(|()| slowed.server.client()), slowed.server.client(), 0);
    let mut batch = |client: &mut Client| {
        sent += 60;
        let acquire =
            |nth| with(ask(&format!("flood/{nth}"), "a", HOUR_MS), json!({"op": "acquire"}));
        client.begin(
            "/v1/batch",
            &json!({"operations": (sent..sent + 60).map(acquire).collect::<Vec<_>>()}),
        );
    };
    floods.iter_mut().for_each(&mut batch);
    let mut refusal = None;
    let refusal = within(Duration::from_secs(120), "the flood is held back at a low limit", || {
        let answer = calm.acquire(&ask("calm/1", "b", HOUR_MS));
        calm.let_go("calm/1", answer.token());
        let mut results = Vec::new();
        for client in &mut floods {
            if client.has_answer() {
                results
                    .extend(client.finish().ok()["results"].as_array().cloned().expect("results"));
                batch(client);
            }
        }
        refusal = refusal.take().or(results.into_iter().find(|result| result["status"] == 429));
        let points = gate(&mut calm)["points"].clone();
        let mut limits = points.as_array()?.iter().filter_map(|point| point["limit"].as_u64());
        refusal.clone().filter(|_| limits.any(|limit| limit < 240))
    });
    assert_eq!(
        json!([refusal["problem"]["reason"], refusal["problem"]["domain"]]),
        json!(["domain", "flood"])
    );
}

#[test]
fn readers_contend_only_behind_a_writer() {
    let slowed = Slowed::start(configured().flag("--queue-max", 1));
    let reader = |wait_ms| with(waiter("r", "reader", wait_ms), json!({"mode": "shared"}));
    slowed.set(HOUR_MS);
    let _stuck = slowed.begin(&ask("other", "a", HOUR_MS), 1);
    let writer = slowed.begin(&waiter("r", "writer", 60_000), 2);
    let _behind = slowed.begin(&reader(60_000), 3);
    slowed.server.client().acquire(&reader(60_000)).problem(429, "shed");
    drop(writer);
    slowed.await_in_flight(2);
    let _readers =
        [(60_000, 3), (0, 4), (60_000, 5)].map(|(ms, nth)| slowed.begin(&reader(ms), nth));
}

#[test]
fn no_release_of_a_batch_is_refused_for_lack_of_seats() {
    let server = configured().flag("--propose-queue-max", 2).start();
    let mut client = server.client();
    let acquire = with(ask("new", "a", HOUR_MS), json!({"op": "acquire"}));
    for (mut operations, releases) in [(vec![], 3), (vec![acquire], 7)] {
        for name in (0..releases).map(|nth| format!("r{nth}")) {
            operations.push(release(&name, client.acquire(&ask(&name, "a", HOUR_MS)).token()));
        }
        let results = client.batch(&operations);
        assert!(results.iter().all(|result| result["status"] == 200), "{results:?}");
    }
}

#[test]
fn holders_are_served_while_waiters_have_all_connections() {
    let server = configured().flag("--connections-max", 2).start();
    let connect = || {
        within(Duration::from_secs(20), "there is room", || {
            let mut client = server.client();
            (client.get("/readyz").status == 200).then_some(client)
        })
    };
    let mut waiters = [connect(), connect()];
    let [a, b] = ["a", "b"].map(|name| waiters[0].acquire(&ask(name, "holder", HOUR_MS)).token());
    let lease = waiters[0].open_lease("holder", HOUR_MS);
    waiters[0].begin_acquire(&waiter("a", "w", 60_000));
    waiters[1].begin_acquire(&waiter("b", "w", 60_000));

    let acquire = with(ask("c", "other", HOUR_MS), json!({"op": "acquire"}));
    let mixed =
        server.client().post("/v1/batch", &json!({"operations": [release("b", b), acquire]}));
    assert_eq!(mixed.problem(503, "not_ready")["reason"], "connections");
    server.client().renew("a", a).ok();
    server.client().keep_alive(&lease).ok();
    server.client().let_go("a", a);
    assert_eq!(server.client().batch(&[release("b", b)])[0]["status"], 200);
    assert!(waiters.iter_mut().all(|waiter| waiter.finish().status == 200));
}

#[test]
fn a_request_whose_socket_is_closed_already_is_not_proposed() {
    let server = server();
    let (mut observer, mut clients) = (server.client(), [(); 40].map(|()| server.client()));
    let last_token = observer.get("/v1/stats").ok()["last_token"].clone();
    clients[..20].iter_mut().for_each(|client| drop(client.get("/livez").ok()));
    server.freeze();
    for (nth, mut client) in clients.into_iter().enumerate() {
        client.begin_acquire(&ask(&nth.to_string(), "gone", HOUR_MS));
    }
    server.thaw();
    eventually("all are dropped", || {
        observer
            .get("/metrics")
            .total("leasehold_http_requests_total", &[("route", "acquire-lock")])
            == 40
    });
    assert_eq!(observer.acquire(&ask("r", "a", HOUR_MS)).token() - 1, last_token);
}

#[test]
fn only_a_wait_that_asks_for_it_is_shed_by_the_prediction() {
    const HOLD_MS: u64 = 1_500;
    let server = server();
    let mut client = server.client();
    let early = |name, wait_ms, more| {
        with(with(waiter("r", name, wait_ms), json!({"shed_early": true})), more)
    };
    let mut token = client.acquire(&ask("r", "first", HOUR_MS)).token();
    client.acquire(&early("unknown", 1, json!({}))).problem(409, "wait_timeout");
    let queued = |nth: u64| with(ask("r", &format!("w{nth}"), HOUR_MS), json!({"request_id": "1"}));
    let mut waiters: Vec<_> = (1..=7).map(|nth| server.enqueue(&queued(nth), nth)).collect();
    for next in &mut waiters[..3] {
        std::thread::sleep(Duration::from_millis(HOLD_MS));
        client.let_go("r", token);
        token = next.finish().token();
    }

    // Four wait, so a fifth has at least their four holds before it.
    let refused = client.acquire(&early("late", HOLD_MS, json!({}))).problem(429, "shed");
    assert_eq!(json!([refused["reason"], refused["position"]]), json!(["wait", 5]));
    assert!(refused["retry_after_ms"].as_u64() >= Some(3 * HOLD_MS), "{refused}");
    let predicted = |answer: Value| answer["predicted_wait_ms"].as_u64().expect("a prediction");
    assert!(predicted(client.lock("r")) >= 4 * HOLD_MS);
    assert!(predicted(client.get("/v1/lock/why?resource=r&client_id=w6").ok()) >= 2 * HOLD_MS);
    let released = client.acquire(&waiter("r", "released", 1)).problem(409, "wait_timeout");
    assert!(released["retry_after_ms"].as_u64() >= Some(3 * HOLD_MS), "{released}");
    let kept = client.acquire(&early("kept", 1, json!({"keep_place": true, "request_id": "1"})));
    assert_eq!(kept.problem(409, "wait_timeout").get("retry_after_ms"), None);
    assert!(kept.header("leasehold-warning").is_some_and(|text| text.contains("shed_early")));
    client.acquire(&early("w7", 1, json!({"request_id": "1"}))).problem(409, "wait_timeout");
}

#[test]
fn a_share_is_checked_and_outlasts_a_restart() {
    let mut server = server();
    let put = |server: &Server, body: &str| {
        server.client().call(
            "PUT",
            "/v1/domains?domain=pay",
            &[("If-None-Match", "*")],
            body.as_bytes(),
        )
    };
    for (body, field) in [
        (r#"{"share":0}"#, "share"),
        (r#"{"share":1001}"#, "share"),
        (r#"{"strict_latency":1}"#, "strict_latency"),
    ] {
        assert_eq!(put(&server, body).problem(400, "invalid_request")["field"], field);
    }
    let set = put(&server, r#"{"share":4,"strict_latency":true}"#).ok();
    assert_eq!(json!([set["share"], set["strict_latency"]]), json!([4, true]));
    server.crash_and_restart();
    assert_eq!(server.client().get("/v1/domains?domain=pay").ok(), set);
}
