//! A follower reports the loss of its leader, and the next leader keeps the state.

use leasehold_harness::{Nodes, ask, eventually, within};
use std::time::Duration;

#[test]
fn a_follower_without_a_quorum_says_so_in_its_log_and_to_probes() {
    let mut cluster =
        Nodes::of(env!("CARGO_BIN_EXE_leasehold")).flag("--token-floor", 700).start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.client(follower);
    assert_eq!(client.acquire(&ask("r", "a", 600_000)).token(), 701);
    let short = client.acquire(&ask("s", "a", 500)).problem(400, "invalid_request");
    assert!(short["detail"].to_string().contains("from 1600 (two elections"), "{short}");

    let before = cluster.node(follower).read_log().len();
    let third = 6 - leader - follower;
    cluster.kill9(third);
    cluster.kill9(leader);
    let unready = within(Duration::from_secs(90), "it is not ready", || {
        Some(client.get("/readyz")).filter(|answer| answer.status == 503)
    });
    let why = unready.json()["detail"].to_string();
    assert!(why.contains("a leader") && why.contains("cannot reach 2 of"), "{why}");
    assert_eq!(cluster.node(follower).read_log()[before..].matches("leader lost").count(), 1);

    cluster.restart(third);
    eventually("it logs the next leader", || {
        cluster.node(follower).read_log()[before..].contains("the cluster has a leader")
    });
    cluster.leader();
    assert_eq!(client.lock("r")["holders"][0]["address"], "127.0.0.1");
}
