//! The gate judges each operation of an independent batch in its own domain.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use leasehold_harness::{Client, Server, Value, json, leasehold_bin, within};

use super::{Slowed, acquire, release, send, statuses};
use crate::configured;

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
