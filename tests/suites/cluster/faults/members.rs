//! Dead members are replaced under load.

use leasehold_harness::{Cluster, Server, json, within};

use super::trial::{nodes, trial};
use crate::TIMEOUT;

#[test]
fn one_member_after_the_other_is_replaced() {
    trial(&nodes(), |trial| {
        // The initial members have the first three ids, and none is used again.
        let mut id = 3;
        while trial.goes_on() {
            id += 1;
            let leader = trial.cluster.leader();
            let gone = if trial.random.chance(50) { leader } else { trial.cluster.follower() };
            trial.cluster.kill9(gone);
            trial.progress("without the member that is gone");
            let new = newcomer(id, trial.cluster);
            change(trial.cluster, "remove", gone, |role| role.is_none());
            change(trial.cluster, "promote", id, is_voter);
            trial.cluster.forget(gone);
            trial.cluster.insert(id, new);
            trial.progress("with the member that came");
        }
    });
}

/// Starts an empty node with `--join`.
fn newcomer(id: u64, cluster: &Cluster) -> Server {
    let (builder, _) = crate::membership::empty(id);
    builder
        .flag("--join", cluster.node(cluster.leader()).url())
        .flag("--reserve-bytes", 1 << 20)
        .flag("--snapshot-log-bytes", 1 << 20)
        .start()
}

pub(super) fn is_voter(role: Option<&str>) -> bool {
    matches!(role, Some("follower" | "leader"))
}

/// Repeats a membership change until it is visible, because responses may be lost.
#[track_caller]
pub(super) fn change(
    cluster: &Cluster,
    what: &str,
    id: u64,
    is_done: impl Fn(Option<&str>) -> bool,
) {
    within(TIMEOUT, &format!("{what} {id} is done"), || {
        let mut client = cluster.node(cluster.leader()).try_client().ok()?;
        client.try_post(&format!("/v1/cluster/{what}"), &json!({ "id": id })).ok()?;
        let answer = client.try_call("GET", "/v1/cluster", &[], b"").ok()?;
        let view = if answer.status == 200 { answer.json() } else { return None };
        let node = view["nodes"].as_array()?.iter().find(|node| node["id"] == id);
        is_done(node.and_then(|node| node["role"].as_str())).then_some(())
    });
}
