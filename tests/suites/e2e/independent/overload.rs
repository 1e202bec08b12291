//! The gate judges each operation of an independent batch in its own domain, and a node bounds the
//! operations of all open batches.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use leasehold_harness::{Client, Server, Value, eventually, json, leasehold_bin, within};

use super::{Slowed, acquire, independent, release, send, statuses};
use crate::{HOUR_MS, configured};

fn acquires(domain: &str, numbers: Range<u64>) -> Vec<Value> {
    numbers.map(|nth| acquire(&format!("{domain}/{nth}"), "a")).collect()
}

#[test]
fn the_limit_refuses_the_surplus_of_one_domain_and_serves_the_rest_of_the_batch() {
    let slowed = Slowed::start(configured().flag("--propose-queue-max", 4));
    let mut client = slowed.server.client();
    let held = send(&mut client, &[acquire("flood/held", "a")]).remove(0);
    let token = held["grant"]["token"].as_u64().expect("a grant");
    slowed.set(300);

    let mut operations = acquires("flood", 0..100);
    operations.extend([acquire("calm/1", "a"), release("flood/held", token)]);
    let results = send(&mut client, &operations);
    let (flood, neighbours) = results.split_at(100);
    assert_eq!(statuses(neighbours), [200, 200], "{neighbours:?}");
    assert_eq!(flood[0]["status"], 200, "{flood:?}");
    assert!(flood.iter().any(|result| result["problem"]["reason"] == "limit"), "{flood:?}");
}

#[test]
fn surplus_batches_wait_within_a_bound_and_holders_pass_them() {
    // That allows 1,024 open operations, and 16 MiB of batches that wait.
    let slowed = Slowed::start(configured().flag("--connections-max", 2_048));
    let mut holder = slowed.server.client();
    let held = send(&mut holder, &acquires("held", 0..2));
    let [renewed, released] =
        [0, 1].map(|at| held[at]["grant"]["token"].as_u64().expect("a grant"));
    let begin = |operations: &[Value], padding: usize| {
        let body = independent(operations).to_string() + &" ".repeat(padding);
        let mut client = slowed.server.client();
        let head = format!(
            "POST /v1/batch HTTP/1.1\r\nHost: localhost\r\nLeasehold-Timeout-Ms: {HOUR_MS}\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        client.send((head + &body).as_bytes()).expect("the node reads it");
        client
    };
    let in_flight = || slowed.server.client().get("/v1/gate").ok()["now"]["in_flight"].clone();

    let stall = slowed.stall();
    let open = [0, 1, 2, 3].map(|nth| begin(&acquires(&format!("open-{nth}"), 0..256), 0));
    eventually("they wait for the log", || in_flight() == 1_024);
    // 67 of these fit.
    let mut surplus: Vec<Client> =
        (0..68).map(|nth| begin(&acquires("surplus", nth..nth + 1), 250_000)).collect();
    eventually("one is refused", || surplus.iter_mut().any(Client::has_answer));
    let refused = surplus.iter_mut().position(Client::has_answer).expect("it has an answer");
    assert_eq!(surplus.remove(refused).finish().problem(503, "overloaded")["reason"], "batches");
    assert_eq!(in_flight(), 1_024);

    let mut releasing = begin(&[release("held/1", released), acquire("mixed", "a")], 250_000);
    eventually("the release has passed them", || in_flight().as_u64() > Some(1_024));
    let renewal = json!({"op": "renew", "resource": "held/0", "token": renewed});
    assert_eq!(begin(&[renewal], 250_000).finish().ok()["results"][0]["status"], 200);

    drop(stall);
    assert_eq!(releasing.finish().ok()["results"][0]["status"], 200);
    for mut client in open.into_iter().chain(surplus) {
        assert_eq!(client.finish().ok()["results"][0]["status"], 200);
    }
}

/// Sends an acquire of the flooding domain beside one of a calm domain, which must be granted.
/// Returns the status of the first.
#[track_caller]
fn probe(client: &mut Client, name: &str) -> u64 {
    let operations =
        [acquire(&format!("flood/{name}"), "a"), acquire(&format!("calm/{name}"), "b")];
    let results = send(client, &operations);
    assert_eq!(results[1]["status"], 200, "{results:?}");
    let (status, problem) = (statuses(&results)[0], &results[0]["problem"]);
    match status {
        307 => assert_eq!(results[0], json!({"status": 307})),
        429 => {
            assert_eq!(json!([problem["reason"], problem["domain"]]), json!(["domain", "flood"]))
        }
        // The gate does not take the domain for a flood at this moment.
        _ => assert!(status == 200 || problem["code"] == "overloaded", "{results:?}"),
    }
    status
}

#[test]
fn a_throttled_domain_is_shed_or_sent_on_and_its_neighbours_are_served() {
    let slowed = Slowed::start(Server::builder(leasehold_bin()));
    // About 50 acquires a second.
    slowed.set("20 0.25");
    let mut floods = [(); 4].map(|()| slowed.server.client());
    let mut prober = slowed.server.client();
    let mut seen: BTreeSet<u64> = BTreeSet::new();
    let mut sent: u64 = 0;
    within(Duration::from_secs(120), "the flood is both shed and sent on", || {
        // A wave consists of ordinary batches, because none of their acquires is sent on.
        for client in &mut floods {
            client.begin("/v1/batch", &json!({"operations": acquires("flood", sent..sent + 200)}));
            sent += 200;
        }
        // During a wave the domain has no room. After it, the domain has room but is still throttled.
        seen.insert(probe(&mut prober, &format!("during-{sent}")));
        for client in &mut floods {
            client.finish().ok();
        }
        seen.insert(probe(&mut prober, &format!("after-{sent}")));
        (seen.contains(&429) && seen.contains(&307)).then_some(())
    });
}
