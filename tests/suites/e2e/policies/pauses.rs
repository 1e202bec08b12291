//! A rule can say "not yet".

use leasehold_harness::{Client, Server, Value, ask, json, with};

use super::{SHORTEST_TTL_MS, bind_cel, force, plain, shell, waiter};

const HOUR_MS: u64 = 3_600_000;

/// One node serves all, because each node would compile the policy anew.
#[test]
fn a_pause_tells_clients_when_to_come_back() {
    let server = crate::server();
    let mut client = server.client();
    waiters_and_newcomers_are_told(&server, &mut client);
    a_pause_is_no_overload(&mut client);
    jobs_run_after_the_pause(&server, &mut client);
}

fn waiters_and_newcomers_are_told(server: &Server, client: &mut Client) {
    let pause = "previous.how == 'forced' ? previous.ended + duration('1h') : now";
    bind_cel(client, "long", "enforce", json!({"not_before": pause}));
    let token = client.acquire(&plain("long/x")).token();
    let asked = |n| with(waiter("long/x", &format!("w{n}")), json!({"request_id": "r"}));
    let waiting = [1, 2].map(|n| server.enqueue(&asked(n), n));
    let began = std::time::Instant::now();
    force(client, "long/x", token);

    let mut told = Vec::from(waiting.map(|mut one| one.finish().problem(429, "shed")));
    assert!(told.iter().all(|problem| problem["waited_ms"].is_u64()), "{told:?}");
    // A waiter comes back with the same id.
    told.extend((0..20).map(|_| client.acquire(&asked(1)).problem(429, "shed")));
    told.push(
        client.batch(&[with(plain("long/x"), json!({"op": "acquire"}))])[0]["problem"].clone(),
    );
    let advised_ms = HOUR_MS - began.elapsed().as_millis() as u64 - 1..=HOUR_MS + 1_000;
    for problem in told {
        assert_eq!([&problem["reason"], &problem["binding"]], ["not_yet", "long"]);
        assert!(
            advised_ms.contains(&problem["retry_after_ms"].as_u64().expect("a time")),
            "{problem}"
        );
    }
    assert_eq!(client.lock("long/x")["last_token"], token);
}

fn a_pause_is_no_overload(client: &mut Client) {
    let reasons = client.get("/v1/refusals").ok()["reasons"].take();
    let row = |it: &Value| json!([it["kind"], it["reason"], it["count"]]);
    let rows: Vec<_> = reasons.as_array().expect("a list").iter().map(row).collect();
    assert_eq!(rows, [json!(["policy", "not_yet", 23])]);
    let metrics = client.get("/metrics");
    assert_eq!(metrics.total("leasehold_shed_total", &[]), 0);
    let requests =
        |outcome| metrics.total("leasehold_http_requests_total", &[("outcome", outcome)]);
    assert_eq!([requests("shed"), requests("not_yet")], [0, 22]);
    assert_eq!(client.concern("policy_denies"), None);
}

fn jobs_run_after_the_pause(server: &Server, client: &mut Client) {
    bind_cel(
        client,
        "short",
        "enforce",
        json!({"not_before": "previous.ended + duration('300ms')"}),
    );
    client.acquire(&ask("short/x", "dead", SHORTEST_TTL_MS)).token();
    let said = shell(server, "leasehold exec --resource long/x --wait 0s -- true 2>&1 || echo $?");
    assert!(said.starts_with("leasehold: not_yet: ") && said.ends_with("\n75\n"), "{said}");
    let job = "leasehold exec --resource short/x --wait 10m -- echo ran";
    assert_eq!(shell(server, &format!("{job} & {job} & wait")), "ran\nran\n");
}
