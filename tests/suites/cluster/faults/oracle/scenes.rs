//! Short nights with fixed steps, for the faults that would make the random night of CI too long.

use leasehold_harness::Random;

use super::night::Night;
use super::reader::Reader;
use super::steps::Step;
use super::{conclude, judge};
use crate::faults::trial::for_each_seed;

fn play(size: u64, steps: &[Step], seed: u64) {
    let mut night = Night::begin(size, Random::new(seed));
    let admin = Reader::admin(&night);
    steps.iter().for_each(|step| night.play(*step));
    let findings = judge(&night, &[admin]);
    conclude(night, &findings);
}

#[test]
fn a_crash_of_all_nodes_is_an_outage_also_of_a_lone_node() {
    for_each_seed(1, |seed| {
        // Both clusters are dead for most of the time.
        std::thread::scope(|scope| {
            scope.spawn(|| play(1, &[Step::CrashAll], seed));
            play(3, &[Step::CrashAll], seed);
        });
    });
}

#[test]
fn an_outage_counts_only_its_own_refusals_and_a_frozen_leader_has_one_successor() {
    let steps = [Step::FreezeLeader, Step::LoseQuorum, Step::IsolateFollower];
    for_each_seed(1, |seed| play(3, &steps, seed));
}

#[test]
fn an_orderly_removal_of_the_leader_loses_nothing() {
    for_each_seed(1, |seed| play(3, &[Step::RemoveLeader], seed));
}
