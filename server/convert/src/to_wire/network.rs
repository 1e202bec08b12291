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
        let finding = format!(
            "The leader has committed nothing for {seconds} seconds, so nothing is granted or \
             released."
        );
        Concern::new(Severity::Critical, "commit_stalled", finding, stalled_ms, max).advise(advice)
    })
}

fn leader_unreachable(network: &NetworkStatus) -> Option<Concern<'static>> {
    let leader = network.uncallable_leader?;
    let finding = format!(
        "This node gets the heartbeats of the leader, node {leader}, but cannot connect to it, so \
         requests that it forwards may fail."
    );
    let advice = "Check the firewall in front of the leader's peer port.";
    Some(Concern::new(Severity::Critical, "leader_unreachable", finding, leader, 0).advise(advice))
}

fn dns_failing(network: &NetworkStatus) -> Option<Concern<'static>> {
    let error = network.dns_fault.as_ref()?;
    let finding = format!("DNS fails or is slow for a member's name: {error}.");
    let advice = "The node goes on with the last address that worked.";
    Some(Concern::new(Severity::Warning, "dns_failing", finding, 1, 0).advise(advice))
}

fn round_trip_long(network: &NetworkStatus) -> Option<Concern<'static>> {
    let ms = network.round_trip_us? / 1_000;
    let max = network.round_trip_max_us / 1_000;
    (ms > max).then(|| {
        let finding = format!(
            "A round trip to a quorum takes {ms} ms, but this node's Raft timeouts are meant for \
             at most {max} ms."
        );
        let advice = "Give all nodes `--raft-profile wan`; if they have it, move them closer \
            together.";
        Concern::new(Severity::Warning, "round_trip_long", finding, ms, max).advise(advice)
    })
}
