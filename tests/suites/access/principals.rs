//! Answers name the principal beside each holder and waiter, within the caller's scope.

use leasehold_client::api::{self, Operation};
use leasehold_harness::{Client, Server, Value, ask, eventually, json, with};

use crate::{Credential, Files, HOUR_MS};

/// Begins a wait, and returns once the admin sees it in the queue.
fn enqueue(server: &Server, mut waiter: Client, request: Value) -> Client {
    let resource = request["resource"].as_str().expect("a resource").to_owned();
    waiter.begin_acquire(&with(request, json!({"wait_ms": 60_000})));
    eventually("the waiter is queued", || server.client().queue_length(&resource) == 1);
    waiter
}

fn holding(resource: &str, token: u64) -> Value {
    json!({"holding": [{"resource": resource, "token": token}]})
}

#[test]
fn holders_and_waiters_have_their_principals_in_reads_and_refusals() {
    let files = Files::new();
    let server = files.node().start();
    let [ann, bob] = ["ann", "bob"].map(|name| Credential::of(&server, "client", name, "pay/"));
    ann.at(&server).acquire(&ask("pay/x", "w1", HOUR_MS)).token();

    let mut client = bob.at(&server);
    let request = ask("pay/x", "w2", HOUR_MS);
    let held = client.acquire(&request).problem(409, "held");
    assert_eq!(held["detail"], "the lock `pay/x` is held by w1 (ann) from 127.0.0.1");
    let late = client.acquire(&with(request.clone(), json!({"wait_ms": 1})));
    let late = late.problem(409, "wait_timeout");
    let in_batch = client.batch(&[with(request.clone(), json!({"op": "acquire"}))]);
    for problem in [&held, &late, &in_batch[0]["problem"]] {
        assert_eq!(problem["holders"][0]["principal"], "ann", "{problem}");
    }

    let _waiter = enqueue(&server, bob.at(&server), request);
    let lock = client.get("/v1/lock?resource=pay/x").ok();
    let why = client.get("/v1/lock/why?resource=pay/x&client_id=w2").ok();
    let list = client.get("/v1/locks").ok();
    for answer in [&lock, &why, &list["items"][0]] {
        assert_eq!(answer["holders"][0]["principal"], "ann", "{answer}");
    }
    assert_eq!(lock["queue"][0]["principal"], "bob", "{lock}");
    assert_eq!(why["waiter"]["principal"], "bob", "{why}");

    let command = format!("--server {} --credential-file admin", server.url());
    let shown = files.ok(&format!("lock pay/x {command}"));
    assert!(shown.contains("w1 (ann)") && shown.contains("w2 (bob)"), "{shown}");
    let acquire = format!("acquire pay/x {command}");
    let token = &lock["holders"][0]["token"];
    files.fails(&acquire, 75, &[&format!("held by w1 (ann) from 127.0.0.1 (token {token}")]);
    files.fails(&format!("{acquire} --output json"), 75, &[r#""principal":"ann""#]);
}

#[test]
fn a_cycle_names_no_principal_outside_the_scope() {
    let files = Files::new();
    let server = files.node().start();
    let mut ann = Credential::of(&server, "client", "ann", "pay/").at(&server);
    let bob = Credential::of(&server, "client", "bob", "");
    let eve = Credential::of(&server, "client", "eve", "");
    let of_ann = ann.acquire(&ask("pay/a", "a", HOUR_MS)).token();
    let of_bob = bob.at(&server).acquire(&ask("pay/b", "b", HOUR_MS)).token();
    let of_eve = eve.at(&server).acquire(&ask("secret/e", "e", HOUR_MS)).token();
    let request = with(ask("secret/e", "b", HOUR_MS), holding("pay/b", of_bob));
    let _bob = enqueue(&server, bob.at(&server), request);
    let request = with(ask("pay/a", "e", HOUR_MS), holding("secret/e", of_eve));
    let _eve = enqueue(&server, eve.at(&server), request);

    let request = with(ask("pay/b", "a", HOUR_MS), holding("pay/a", of_ann));
    let refused = ann.acquire(&with(request, json!({"wait_ms": 60_000})));
    let cycle = json!([
        {"client_id": "a", "resource": "pay/b", "principal": "ann"},
        {"client_id": "(hidden)", "resource": "(hidden)"},
        {"client_id": "e", "resource": "pay/a", "principal": "eve"},
    ]);
    assert_eq!(refused.problem(409, "would_deadlock")["cycle"], cycle);
}

#[tokio::test]
async fn the_rust_client_reads_slots_and_principals() -> Result<(), api::Error> {
    let files = Files::new();
    let server = files.node().start();
    let ann = Credential::of(&server, "client", "ann", "");
    let client = leasehold_client::Client::builder().server(server.url());
    let client = client.credential(ann.secret).build()?;

    let mut permit = api::Acquire::new("pool", "w1");
    permit.ttl_ms = Some(HOUR_MS);
    permit.mode = api::Mode::Shared;
    permit.permits = Some(1);
    let results = client.batch(vec![Operation::Acquire(permit)]).await?.value.results;
    assert_eq!(results[0].grant.as_ref().and_then(|grant| grant.slot), Some(0));

    let refused = client.acquire("pool").permits(1).await;
    let Err(api::Error::Held(problem)) = refused else { panic!("{refused:?}") };
    let holders = problem.holders.expect("it names the holders");
    assert_eq!(holders[0].principal.as_deref(), Some("ann"));
    assert_eq!(client.lock("pool").await?.holders[0].principal.as_deref(), Some("ann"));
    Ok(())
}
