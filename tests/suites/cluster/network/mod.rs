//! Clusters whose members are far apart, have names, or have bad links.

mod distance;
mod firewall;
mod holders;
mod links;
mod names;

use std::time::Duration;

use leasehold_harness::{Cluster, Relays, Roaming, Value, ask};

use crate::{TIMEOUT, nodes};

const EARLY_ELECTION: &str = "a quorum has lost contact with the leader";

/// Under `wan`, so that a busy machine starts no election.
fn apart(round_trip_ms: u64) -> (Cluster, Relays) {
    let relays = Relays::start(3, Duration::from_millis(round_trip_ms));
    (nodes().flag("--raft-profile", "wan").behind(&relays).start(3), relays)
}

fn status(cluster: &Cluster, id: u64) -> Value {
    cluster.client(id).get("/v1/cluster").ok()
}

/// Waits until every member has its connections to the others.
fn wait_until_measured(cluster: &Cluster) {
    leasehold_harness::eventually("each member knows its round trip", || {
        let network = &status(cluster, 1)["network"];
        (0..3).all(|nth| network[nth]["round_trip_us"].is_u64())
    });
}

#[track_caller]
fn assert_grants(cluster: &Cluster) {
    let mut body = ask("afterwards", "a", 60_000);
    body["request_id"] = "once".into();
    let answer = Roaming::new(cluster.addresses()).post("/v1/acquire-lock", &body, TIMEOUT);
    assert!(answer.expect("some node serves").token() > 0);
}

fn has_logged(cluster: &Cluster, words: &str) -> bool {
    cluster.up().into_iter().any(|id| cluster.node(id).read_log().contains(words))
}
