//! Network partitions between nodes. Clients still reach every node.

use std::time::Duration;

use leasehold_harness::{Network, eventually};

use super::trial::{Trial, is_long, nodes, trial};

/// Runs a trial on a private network and heals it after each round.
fn on_wires(harm: impl Fn(&mut Trial<'_>, &Network)) {
    let network = Network::between(3);
    trial(&nodes().on(&network), |trial| {
        while trial.goes_on() {
            harm(trial, &network);
            network.heal();
            trial.progress("after the wires were mended");
        }
    });
}

/// Longer than two elections and than the workers' TTLs.
fn cut_off() -> Duration {
    Duration::from_secs(if is_long() { 20 } else { 6 })
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_follower_is_cut_off() {
    on_wires(|trial, network| {
        network.isolate(trial.cluster.follower());
        trial.stay(cut_off() / 2);
        trial.progress("while a follower is cut off");
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn the_leader_is_cut_off() {
    on_wires(|trial, network| {
        network.isolate(trial.cluster.leader());
        trial.stay(cut_off());
        trial.progress("while the old leader is cut off");
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn the_leader_is_heard_and_does_not_hear_or_the_other_way_round() {
    on_wires(|trial, network| {
        for deaf in [true, false] {
            let leader = trial.cluster.leader();
            for other in network.ids().filter(|id| *id != leader) {
                match deaf {
                    true => network.cut(other, leader),
                    false => network.cut(leader, other),
                }
            }
            trial.stay(cut_off() / 2);
            trial.progress(if deaf { "while the leader is deaf" } else { "while it is mute" });
            network.heal();
        }
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn the_leader_loses_one_follower_of_two() {
    on_wires(|trial, network| {
        let (leader, follower) = (trial.cluster.leader(), trial.cluster.follower());
        network.cut(leader, follower);
        trial.stay(cut_off() / 2);
        trial.progress("while a follower does not hear the leader");
        network.cut(follower, leader);
        trial.stay(cut_off() / 2);
        trial.progress("while two nodes are apart that a third one hears");
        let third = 6 - leader - follower;
        eventually("the third one leads", || trial.cluster.leads(third));
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn wires_come_and_go() {
    on_wires(|trial, network| {
        for _ in 0..10 {
            let leader = trial.cluster.leader();
            network.isolate(leader);
            trial.stay_within(100..1_000);
            network.heal();
            trial.stay_within(50..450);
        }
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn no_node_hears_another() {
    on_wires(|trial, network| {
        network.ids().for_each(|id| network.isolate(id));
        trial.stay(cut_off());
    });
}
