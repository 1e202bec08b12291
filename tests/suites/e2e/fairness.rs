//! One client cannot take all grants or leases of the service.

use leasehold_harness::{Client, Response, Value, ask, ask_on, eventually, json, with};

use crate::configured;

#[track_caller]
fn assert_at_bound(answer: &Response, max: u64) {
    let problem = answer.problem(429, "shed");
    assert_eq!((&problem["reason"], &problem["max"]), (&json!("client"), &json!(max)));
}

fn acquire(resource: &str) -> Value {
    with(ask(resource, "a", 60_000), json!({"op": "acquire", "request_id": resource}))
}

fn statuses(client: &mut Client, operations: &[Value]) -> Vec<u64> {
    client.batch(operations).iter().filter_map(|result| result["status"].as_u64()).collect()
}

#[test]
fn by_default_a_client_gets_half_of_the_grants() {
    let server = configured().flag("--grants-max", 240).start();
    let mut client = server.client();
    let all: Vec<_> = (0..240).map(|i| acquire(&format!("r{i}"))).collect();
    assert_eq!(statuses(&mut client, &all), [[200; 120], [429; 120]].concat());
    assert_at_bound(&client.acquire(&ask("more", "a", 60_000)), 120);
    client.acquire(&ask("more", "b", 60_000)).token();
}

#[test]
fn grants_waiters_and_leases_count_and_repeats_pass() {
    let server = configured().flag("--client-grants-max", 2).start();
    let (mut client, mut waiter) = (server.client(), server.client());
    let lease = client.open_lease("a", 60_000);
    client.acquire(&ask("busy", "b", 60_000)).token();
    waiter.begin_acquire(&with(ask("busy", "a", 60_000), json!({"wait_ms": 60_000})));
    eventually("it waits", || client.queue_length("busy") == 1);
    assert_at_bound(&client.post("/v1/leases", &json!({"client_id": "a", "ttl_ms": 60_000})), 2);
    assert_at_bound(&client.acquire(&ask("r", "a", 60_000)), 2);

    let named = with(ask_on("r", "a", &lease), json!({"request_id": "1"}));
    let token = client.acquire(&named).token();
    assert_at_bound(&client.acquire(&ask_on("s", "a", &lease)), 2);
    assert_eq!(client.acquire(&named).token(), token);
    client.let_go("r", token);
    client.acquire(&ask_on("s", "a", &lease)).token();
    assert_eq!(client.acquire(&named).status, 410);
}

#[test]
fn a_batch_uses_the_room_that_its_earlier_operations_leave() {
    let server = configured().flag("--client-grants-max", 1).start();
    let mut client = server.client();
    client.acquire(&ask("busy", "b", 60_000)).token();
    let token = client.acquire(&ask("old", "a", 60_000)).token();
    let release = json!({"op": "release", "resource": "old", "token": token});
    let operations = [release, acquire("busy"), acquire("r"), acquire("r"), acquire("s")];
    assert_eq!(statuses(&mut client, &operations), [200, 409, 200, 200, 429]);
}

#[test]
fn concurrent_requests_get_exactly_the_bound() {
    let server = configured().flag("--client-grants-max", 5).start();
    let mut clients: Vec<Client> = (0..40).map(|_| server.client()).collect();
    for (i, client) in clients.iter_mut().enumerate() {
        client.begin_acquire(&ask(&format!("r{i}"), "a", 60_000));
    }
    let answers = clients.iter_mut().map(Client::finish);
    let refused: Vec<_> = answers.filter(|answer| answer.status != 200).collect();
    assert_eq!(refused.len(), 35);
    refused.iter().for_each(|answer| assert_at_bound(answer, 5));
}
