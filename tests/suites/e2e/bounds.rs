//! At each bound the service refuses at once, names the bound and keeps serving.

use leasehold_harness::{Client, Response, Server, Value, ask, ask_on, eventually, json, with};

use crate::{configured, server};

#[track_caller]
fn assert_shed(answer: &Response, reason: &str) {
    let problem = answer.problem(429, "shed");
    assert_eq!(problem["reason"], reason, "{problem}");
    assert!(problem["retry_after_ms"].is_u64(), "{problem}");
}

fn wait_in(server: &Server, resource: &str, client: &str) -> Client {
    let mut waiter = server.client();
    waiter.begin_acquire(&with(ask(resource, client, 30_000), json!({"wait_ms": 30_000})));
    waiter
}

#[test]
fn a_full_line_refuses_the_next_waiter_and_has_room_again_when_one_leaves() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("r", "holder", 60_000)).token();
    let mut waiters: Vec<Client> =
        (0..256).map(|i| wait_in(&server, "r", &format!("w{i}"))).collect();
    eventually("the line is full", || client.queue_length("r") == 256);

    let one_more = with(ask("r", "late", 30_000), json!({"wait_ms": 30_000}));
    let answer = client.acquire(&one_more);
    assert_shed(&answer, "queue_full");
    assert_eq!(answer.json()["queue_length"], 256);
    // Acquires without a wait and other locks are not affected.
    client.acquire(&ask("r", "late", 30_000)).problem(409, "held");
    client.acquire(&ask("other", "late", 30_000)).token();

    waiters.truncate(255);
    eventually("one has left", || client.queue_length("r") == 255);
    let _last = wait_in(&server, "r", "late");
    eventually("the line is full again", || client.queue_length("r") == 256);
}

#[test]
fn the_tickets_of_one_client_are_bounded_and_another_client_is_not_concerned() {
    let server = configured().flag("--client-waiters-max", 3).start();
    let mut client = server.client();
    for i in 0..5 {
        client.acquire(&ask(&format!("r{i}"), "holder", 60_000)).token();
    }
    let _waiters: Vec<Client> =
        (0..3).map(|i| wait_in(&server, &format!("r{i}"), "greedy")).collect();
    for i in 0..3 {
        eventually("it is in line", || client.queue_length(&format!("r{i}")) == 1);
    }
    let wait = json!({"wait_ms": 30_000});
    assert_shed(&client.acquire(&with(ask("r3", "greedy", 30_000), wait)), "client");
    let _modest = wait_in(&server, "r3", "modest");
    eventually("the other one is in line", || client.queue_length("r3") == 1);
}

#[test]
fn the_tickets_of_all_clients_are_bounded() {
    let server = configured().flag("--waiters-max", 4).start();
    let mut client = server.client();
    client.acquire(&ask("r", "holder", 60_000)).token();
    let mut waiters: Vec<Client> =
        (0..4).map(|i| wait_in(&server, "r", &format!("w{i}"))).collect();
    eventually("all are in line", || client.queue_length("r") == 4);
    let one_more = with(ask("r", "late", 30_000), json!({"wait_ms": 30_000}));
    assert_shed(&client.acquire(&one_more), "capacity");
    waiters.pop();
    eventually("one has left", || client.queue_length("r") == 3);
    let _late = wait_in(&server, "r", "late");
    eventually("there is room", || client.queue_length("r") == 4);
}

#[test]
fn the_grants_in_all_are_bounded_and_a_release_makes_room() {
    let server = configured().flag("--grants-max", 10).start();
    let mut client = server.client();
    let tokens: Vec<u64> =
        (0..10).map(|i| client.acquire(&ask(&format!("r{i}"), "a", 60_000)).token()).collect();
    assert_shed(&client.acquire(&ask("r10", "a", 60_000)), "capacity");
    client.renew("r0", tokens[0]).ok();
    client.let_go("r0", tokens[0]);
    client.acquire(&ask("r10", "a", 60_000)).token();
}

#[test]
fn what_one_lease_can_hold_is_bounded() {
    let server = configured().flag("--lease-grants-max", 5).start();
    let mut client = server.client();
    let lease = client.open_lease("a", 60_000);
    let tokens: Vec<u64> =
        (0..5).map(|i| client.acquire(&ask_on(&format!("r{i}"), "a", &lease)).token()).collect();
    assert_shed(&client.acquire(&ask_on("r5", "a", &lease)), "capacity");
    client.let_go("r0", tokens[0]);
    client.acquire(&ask_on("r5", "a", &lease)).token();
}

#[test]
fn a_keep_alive_names_a_thousand_leases_at_most() {
    let server = server();
    let ids: Vec<String> = (0..1_001).map(|i| format!("{i:032x}")).collect();
    let answer = server.client().post("/v1/leases/keep-alive", &json!({"lease_ids": ids}));
    assert_eq!(answer.problem(400, "invalid_request")["field"], "lease_ids");
    let answer = server.client().post("/v1/leases/keep-alive", &json!({"lease_ids": ids[1..]}));
    assert_eq!(answer.status, 200, "{answer}");
}

#[test]
fn the_leases_in_all_are_bounded_whether_opened_by_acquire_or_on_purpose() {
    let server = configured().flag("--leases-max", 4).start();
    let mut client = server.client();
    let lease = client.open_lease("a", 60_000);
    let tokens: Vec<u64> =
        (0..3).map(|i| client.acquire(&ask(&format!("r{i}"), "a", 60_000)).token()).collect();
    let open = json!({"client_id": "b", "ttl_ms": 60_000});
    assert_shed(&client.acquire(&ask("r3", "b", 60_000)), "capacity");
    assert_shed(&client.post("/v1/leases", &open), "capacity");
    // A ticket needs a lease too.
    let wait = with(ask("r0", "b", 60_000), json!({"wait_ms": 10_000}));
    assert_shed(&client.acquire(&wait), "capacity");
    assert_eq!(client.queue_length("r0"), 0);
    // Requests that need no new lease still succeed.
    client.acquire(&ask_on("r3", "a", &lease)).token();
    client.renew("r0", tokens[0]).ok();
    client.keep_alive(&lease).ok();

    client.let_go("r0", tokens[0]);
    client.acquire(&ask("r4", "b", 60_000)).token();
    assert_shed(&client.post("/v1/leases", &open), "capacity");
    client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").ok();
    eventually("the lease is gone", || client.post("/v1/leases", &open).status < 300);
}

#[test]
fn the_metadata_of_all_clients_is_bounded_and_who_brings_none_is_not_concerned() {
    let server = configured().flag("--metadata-max-bytes", 100).start();
    let mut client = server.client();
    let with_metadata = |resource: &str, bytes: usize| -> Value {
        let metadata = json!({"k": "v".repeat(bytes - 1)});
        with(ask(resource, "a", 60_000), json!({"metadata": metadata}))
    };
    let token = client.acquire(&with_metadata("r0", 60)).token();
    assert_shed(&client.acquire(&with_metadata("r1", 60)), "capacity");
    let open = json!({"client_id": "b", "ttl_ms": 60_000, "metadata": {"k": "v".repeat(59)}});
    assert_shed(&client.post("/v1/leases", &open), "capacity");
    assert_eq!(client.lock("r1")["state"], "free");
    client.acquire(&ask("r1", "a", 60_000)).token();
    client.acquire(&with_metadata("r2", 20)).token();

    client.let_go("r0", token);
    client.acquire(&with_metadata("r3", 60)).token();
}

#[test]
fn a_full_queue_in_front_of_the_log_refuses_acquires_at_once_and_no_answer_hangs() {
    let server = configured()
        .flag("--propose-queue-max", 1)
        .flag("--batch-max", 1)
        .flag("--batches-in-flight-max", 1)
        .start();
    let mut clients: Vec<Client> = (0..40).map(|_| server.client()).collect();
    let mut refused = 0;
    // Retry, because concurrency depends on scheduling.
    for round in 0..50 {
        for (i, client) in clients.iter_mut().enumerate() {
            client.begin_acquire(&ask(&format!("r{round}/{i}"), "a", 60_000));
        }
        // A request that hangs fails here, or ends as `outcome_unknown` and fails below.
        let answers: Vec<Response> = clients.iter_mut().map(Client::finish).collect();
        let mut granted = Vec::new();
        for (i, answer) in answers.iter().enumerate() {
            let resource = format!("r{round}/{i}");
            if answer.status == 200 {
                granted.push((resource, answer.token()));
            } else {
                let problem = answer.problem(503, "overloaded");
                assert!(problem["retry_after_ms"].is_u64(), "{problem}");
                assert_eq!(server.client().lock(&resource)["state"], "free", "{resource}");
                refused += 1;
            }
        }
        assert!(!granted.is_empty(), "somebody is always served");
        // Sequentially, because the queue for releases is small too.
        for (resource, token) in &granted {
            clients[0].let_go(resource, *token);
        }
        if refused > 0 {
            break;
        }
    }
    assert!(refused > 0, "the queue was never full");
    clients[0].acquire(&ask("afterwards", "a", 60_000)).token();
}
