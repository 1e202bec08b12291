//! Traffic for watch tests: four workers acquire and release their own resources below a prefix.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::{Client, Value, ask, json};

const WORKERS: usize = 4;
const BATCH: usize = 25;

/// The event kinds and tokens of each resource, in order.
pub type Changes = BTreeMap<String, Vec<(String, u64)>>;

/// Makes `count` changes, a multiple of 8, with single requests and at most 400 a second.
pub fn paced(addresses: &[SocketAddr], prefix: &str, count: usize) -> Changes {
    run(addresses, count / 2, |client, worker| {
        std::thread::sleep(Duration::from_millis(20));
        let resource = format!("{prefix}/{worker}");
        let token = client.acquire(&ask(&resource, "worker", 60_000)).token();
        client.let_go(&resource, token);
        vec![(resource, token)]
    })
}

/// Makes `count` changes, a multiple of 200, in batches.
pub fn bulk(addresses: &[SocketAddr], prefix: &str, count: usize) -> Changes {
    run(addresses, count / 2 / BATCH, |client, worker| {
        let names = (0..BATCH).map(|n| format!("{prefix}/{worker}/{n}"));
        let tokens = client.acquire_all(names.clone(), "worker", 60_000);
        let grants: Vec<_> = names.zip(tokens).collect();
        let release =
            |(name, token): &(_, _)| json!({"op": "release", "resource": name, "token": token});
        client.batch(&grants.iter().map(release).collect::<Vec<_>>());
        grants
    })
}

fn run(
    addresses: &[SocketAddr],
    rounds: usize,
    round: impl Fn(&mut Client, usize) -> Vec<(String, u64)> + Sync,
) -> Changes {
    let work = |worker: usize| {
        let mut client = Client::new(addresses[worker % addresses.len()]);
        let mut changes = Changes::new();
        for (resource, token) in (0..rounds / WORKERS).flat_map(|_| round(&mut client, worker)) {
            let both = ["granted", "released"].map(|kind| (kind.to_owned(), token));
            changes.entry(resource).or_default().extend(both);
        }
        changes
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|n| scope.spawn(move || work(n))).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker ends")).collect()
    })
}

/// Asserts that revisions rise, and groups the grant events by resource.
#[track_caller]
pub fn changes_in(events: &[Value]) -> Changes {
    for pair in events.windows(2) {
        assert!(revision(&pair[0]) < revision(&pair[1]), "{pair:?}");
    }
    let mut changes = Changes::new();
    for event in events {
        let text = |name: &str| event[name].as_str().expect("an event has it").to_owned();
        let Some(token) = event["token"].as_u64() else { continue };
        changes.entry(text("resource")).or_default().push((text("event"), token));
    }
    changes
}

/// The `revision` field of an event or another document.
pub fn revision(document: &Value) -> u64 {
    let revision = document["revision"].as_str().and_then(|text| text.parse().ok());
    revision.unwrap_or_else(|| panic!("no revision in {document}"))
}
