//! Turns a member's measurements of the network into *concerns*: the problems that
//! `leasehold attention` and the cluster status show to an operator.

use leasehold_node::NetworkStatus;
use leasehold_wire::api::{Concern, Severity};

/// What is wrong with the network, as one member measures it.
pub fn concerns(network: &NetworkStatus) -> Vec<Concern<'static>> {
    let all = [
        commit_stalled(network),
        leader_unreachable(network),
        dns_failing(network),
        round_trip_long(network),
    ];
    all.into_iter().flatten().map(|it| it.see("leasehold cluster status")).collect()
}

fn commit_stalled(network: &NetworkStatus) -> Option<Concern<'static>> {
    let (stalled_ms, max) = (network.stalled_ms, NetworkStatus::STALLED_MS);
    (stalled_ms >= max).then(|| {
        let advice = match network.is_syncing {
            true => "The leader's disk has not finished a sync (fsync).",
            false => {
                "Check the disks of the followers, and whether large packets reach them (MTU)."
            }
        };
        let seconds = stalled_ms / 1_000;
        let message = format!(
            "The leader has committed nothing for {seconds} seconds, so nothing is granted or \
             released. {advice}"
        );
        Concern::new(Severity::Critical, "commit_stalled", message, stalled_ms, max)
    })
}

fn leader_unreachable(network: &NetworkStatus) -> Option<Concern<'static>> {
    let leader = network.uncallable_leader?;
    let message = format!(
        "This node gets the heartbeats of the leader, node {leader}, but cannot connect to it, so \
         requests that it forwards may fail. Check the firewall in front of the leader's peer port."
    );
    Some(Concern::new(Severity::Critical, "leader_unreachable", message, leader, 0))
}

fn dns_failing(network: &NetworkStatus) -> Option<Concern<'static>> {
    let error = network.dns_fault.as_ref()?;
    let message = format!(
        "DNS fails or is slow for a member's name: {error}. The node goes on with the last \
         address that worked."
    );
    Some(Concern::new(Severity::Warning, "dns_failing", message, 1, 0))
}

fn round_trip_long(network: &NetworkStatus) -> Option<Concern<'static>> {
    let ms = network.round_trip_us? / 1_000;
    let max = network.round_trip_max_us / 1_000;
    (ms > max).then(|| {
        let message = format!(
            "A round trip to a quorum takes {ms} ms, but this node's Raft timeouts are meant for \
             at most {max} ms. Give all nodes `--raft-profile wan`; if they have it, move them \
             closer together."
        );
        Concern::new(Severity::Warning, "round_trip_long", message, ms, max)
    })
}
