//! The whole product under load, through ordinary operations and up to three faults at once.
//!
//! Each seed has a `mix` of work, surroundings, operations and faults. A round is either one of the
//! `operations`, or a `storm` of faults from a shuffled deck. In the `calm` after it the machines of
//! the `site` are well again, and the service must make progress within its `bounds`.

#![allow(clippy::print_stderr, reason = "the story and the report are what a run shows")]

mod bounds;
mod calm;
mod holder;
mod membership;
mod mix;
mod operations;
mod order;
mod site;
mod starts;
mod storm;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use leasehold_harness::{Files, Server, leasehold_bin};

use super::trial::{self, Trial, for_each_seed, is_long};
use super::workload::{Feature, Workload};
use crate::TIMEOUT;
use bounds::Bounds;
use mix::Mix;
use operations::Operation;
use site::Site;
use storm::{Fault, Storm};

/// On a busy machine, even a lone command can miss its short time limit. And half of the transfers
/// name the leader itself.
const TRIES_ALONE: usize = 10;

#[test]
#[ignore = "needs libfaketime, CAP_SYS_ADMIN, TUN, nftables"]
fn each_seed_draws_its_own_mix() {
    // The seeds 1 and 2 have one node and five. The other tests here have three.
    for_each_seed(2, |seed| {
        let mix = match seed % 3 {
            1 if is_long() => Mix::draw(seed).with_rules(),
            2 if is_long() => Mix::draw(seed).with_rules_and_small_history(),
            _ => Mix::draw(seed),
        };
        run(&mix, seed, leasehold_bin(), |chaos| chaos.deal());
    });
}

#[test]
#[ignore = "needs libfaketime, CAP_SYS_ADMIN, TUN, nftables"]
fn each_grant_obeys_the_rules_of_its_moment() {
    let faults = vec![Fault::Transfer, Fault::Freeze];
    let mix = Mix { workload: Workload::plain(), faults, ..Mix::of_all_work() };
    let mut mix = mix.with_rules_and_small_history();
    mix.workload.features.insert(Feature::Feed);
    for_each_seed(1, |seed| run(&mix, seed, leasehold_bin(), |chaos| chaos.deal()));
}

#[test]
#[ignore = "needs libfaketime, CAP_SYS_ADMIN, TUN, nftables"]
fn all_work_goes_on_through_every_operation() {
    let story = |chaos: &mut Chaos<'_, '_>| {
        let mix = chaos.mix;
        chaos.expect_this_release();
        // In this order, each of them meets three nodes or more.
        for (operation, round_trip) in mix.operations.iter().zip(mix.round_trips.iter().cycle()) {
            chaos.set_round_trip(*round_trip);
            chaos.operate(*operation);
        }
        chaos.set_round_trip(Duration::ZERO);
        chaos.assert_order_of_waiters();
    };
    for_each_seed(1, |seed| {
        let mix = Mix { operations: Operation::ALL.into(), ..Mix::of_all_work() };
        let has_small_history = is_long() && seed % 3 == 2;
        let mix = if has_small_history { mix.with_rules_and_small_history() } else { mix };
        run(&mix, seed, leasehold_bin(), story);
    });
}

/// With `LEASEHOLD_RELEASED_BIN`, the cluster begins on that release and is upgraded amid faults.
#[test]
#[ignore = "needs libfaketime, CAP_SYS_ADMIN, TUN, nftables"]
fn everything_goes_wrong() {
    let mix = Mix { faults: Fault::ALL.into(), ..Mix::of_all_work() };
    let mix = if is_long() { mix.with_rules() } else { mix };
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").ok();
    let story = |chaos: &mut Chaos<'_, '_>| {
        if released.is_some() {
            chaos.upgrade();
        }
        chaos.expect_this_release();
        chaos.storm(&[Fault::DeadDns, Fault::Kill], Demand::JobKeepsItsLock);
        chaos.storm(&[Fault::KillAll], Demand::MajorityServesAlone);
        chaos.deal();
        if is_long() {
            chaos.bring_about("CloneBarred", Fault::Clone);
            chaos.bring_about("PolicyInForce", Fault::PolicyChange);
            chaos.bring_about("Removed", Fault::Remove);
            chaos.bring_about("Transferred", Fault::Transfer);
        }
    };
    for_each_seed(1, |seed| run(&mix, seed, released.as_deref().unwrap_or(leasehold_bin()), story));
}

fn run(mix: &Mix, seed: u64, binary: &str, story: impl FnOnce(&mut Chaos<'_, '_>)) {
    let bounds = Bounds::of(mix);
    eprintln!("{mix}\n  {bounds:?}");
    let site = Site::new(mix);
    trial::run(site.nodes(binary), mix.size, mix.workload.clone(), seed, |trial| {
        let mut chaos = Chaos {
            trial,
            site: &site,
            mix,
            bounds,
            places: (1..=mix.size).map(|id| (id, id)).collect(),
            vacated: BTreeSet::new(),
            last_id: mix.size,
            older: BTreeMap::new(),
            clones: Vec::new(),
            harmed: None,
            sick_disks: BTreeSet::new(),
            unfit: BTreeSet::new(),
            began: Instant::now(),
            healed: Instant::now(),
            counts: BTreeMap::new(),
        };
        story(&mut chaos);
        eprintln!("The story had these events: {:?}", chaos.counts);
    });
}

/// What a storm checks before all is healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    Nothing,
    /// The faults must leave a quorum.
    JobKeepsItsLock,
    /// A majority is healed first, while the others stay as they are.
    ///
    /// Source: the liveness mode of TigerBeetle's simulator.
    MajorityServesAlone,
}

struct Chaos<'a, 'b> {
    trial: &'a mut Trial<'b>,
    site: &'a Site,
    mix: &'a Mix,
    bounds: Bounds,
    /// The machine of each member.
    places: BTreeMap<u64, u64>,
    /// The free machines that once had a member.
    vacated: BTreeSet<u64>,
    last_id: u64,
    /// The files of each member at an earlier time.
    older: BTreeMap<u64, Files>,
    /// They run until the next calm, unless they are turned away before.
    clones: Vec<Server>,
    /// The member whose files were harmed since the last calm.
    harmed: Option<u64>,
    /// The machines whose disk was full or failing since then.
    sick_disks: BTreeSet<u64>,
    /// Members that are being removed, or have refused to run and said that they must be replaced.
    unfit: BTreeSet<u64>,
    began: Instant,
    /// When all members served again after the last storm.
    healed: Instant,
    counts: BTreeMap<String, u64>,
}

impl Chaos<'_, '_> {
    /// Plays each operation and fault of the mix in a random order, again and again until the time is over.
    fn deal(&mut self) {
        self.expect_this_release();
        // What happens in a round draws numbers too, and must not change the later rounds.
        let mut dealer = self.trial.random.fork();
        while self.trial.goes_on() {
            let mut operations = dealer.shuffled(self.mix.operations.clone());
            let mut faults = dealer.shuffled(self.mix.faults.clone());
            while !operations.is_empty() || !faults.is_empty() {
                self.trial.random = dealer.fork();
                self.set_round_trip(dealer.pick(&self.mix.round_trips));
                let prefers_operation = faults.is_empty() || dealer.chance(50);
                if prefers_operation && let Some(operation) = operations.pop() {
                    self.operate(operation);
                } else {
                    let count = dealer.pick(&[1, 2, 3, 3]);
                    let hand = faults.split_off(faults.len().saturating_sub(count));
                    let demand = self.draw_demand(&hand);
                    self.storm(&hand, demand);
                }
            }
        }
    }

    /// Waits until the cluster has all that this release brings. From then on it must run jobs.
    fn expect_this_release(&self) {
        self.trial.judge_queues();
        self.trial.scene.is_upgraded.store(true, Ordering::Relaxed);
    }

    /// Plays a fault alone if others have always kept it from its effect.
    fn bring_about(&mut self, effect: &str, fault: Fault) {
        for _ in 0..TRIES_ALONE {
            if !self.counts.contains_key(effect) {
                self.storm(&[fault], Demand::Nothing);
            }
        }
        assert!(self.counts.contains_key(effect), "{fault:?} does not lead to {effect}");
    }

    fn set_round_trip(&mut self, round_trip: Duration) {
        self.site.set_round_trip(round_trip);
        if self.mix.round_trips.len() > 1 {
            self.tell("RoundTrip", format_args!("{round_trip:?}"));
        }
    }

    fn draw_demand(&mut self, hand: &[Fault]) -> Demand {
        if self.minority() == 0 {
            Demand::Nothing
        } else if self.trial.random.chance(50) {
            Demand::MajorityServesAlone
        } else if is_long() && holder::leaves_a_quorum(hand) {
            // A job makes a round last for its TTL, which is too long for CI.
            Demand::JobKeepsItsLock
        } else {
            Demand::Nothing
        }
    }

    fn storm(&mut self, hand: &[Fault], demand: Demand) {
        self.take_snapshots();
        let job = (demand == Demand::JobKeepsItsLock).then(|| self.start_job());
        let mut storm = Storm::begin(self);
        for fault in hand {
            storm.inflict(self, *fault);
            self.trial.stay_within(0..800);
        }
        match job {
            Some(job) => self.assert_served(job),
            None => self.trial.stay_within(1_000..4_000),
        }
        if demand == Demand::MajorityServesAlone {
            let broken = storm.draw_minority(self);
            storm.end_except(self, &broken);
            storm.stop_small_mtu(self, &broken);
            self.tell("StillBroken", format_args!("nodes {broken:?}"));
            self.demand_service(&broken, self.bounds.recovery, "beside a broken minority");
        }
        storm.end_except(self, &BTreeSet::new());
        self.recover(storm.put_back());
    }

    /// As the snapshot of a volume: no write is in between.
    fn take_snapshots(&mut self) {
        for id in self.trial.cluster.ids() {
            if !self.older.contains_key(&id) || self.below(10) == 0 {
                let node = self.trial.cluster.node(id);
                node.freeze();
                self.older.insert(id, Files::read(node.data_dir()));
                node.thaw();
            }
        }
    }

    /// Upgrades node by node, with faults while the releases are mixed.
    fn upgrade(&mut self) {
        // The last release has today's rules, so they must also hold while the releases are mixed.
        self.trial.judge_queues();
        for id in self.trial.cluster.ids() {
            let round_trip = self.trial.random.pick(&self.mix.round_trips);
            self.set_round_trip(round_trip);
            self.tell("Upgrade", format_args!("node {id}"));
            let cluster = &mut *self.trial.cluster;
            assert!(cluster.stop(id, TIMEOUT).success());
            cluster.node_mut(id).run_from(leasehold_bin());
            self.recover(None);
            let choices = [
                [Fault::KeyRotation, Fault::PolicyChange],
                [Fault::Kill, Fault::Freeze],
                [Fault::Isolate, Fault::Cut],
            ];
            let hand = choices.map(|pair| pair[self.below(2)]);
            self.storm(&hand, Demand::Nothing);
        }
        self.set_round_trip(Duration::ZERO);
    }

    /// A node reads the file once a second.
    fn roll_keys(&mut self, steps: &[&[&str]]) {
        for lines in steps {
            self.site.write_keys(lines);
            self.trial.stay_within(1_000..2_000);
        }
    }

    /// How many members the cluster can do without.
    fn minority(&self) -> usize {
        (self.places.len() - 1) / 2
    }

    /// The leader in half of the cases, and else any follower.
    fn choose(&mut self, leader: u64) -> u64 {
        let mut followers = self.trial.cluster.ids();
        followers.retain(|id| *id != leader);
        let takes_leader = followers.is_empty() || self.trial.random.chance(50);
        if takes_leader { leader } else { self.trial.random.pick(&followers) }
    }

    /// Adds a line to the story, and counts its kind for the report.
    fn tell(&mut self, kind: &str, detail: std::fmt::Arguments<'_>) {
        let at = self.began.elapsed().as_secs_f64();
        eprintln!("{at:7.1} s {:>7} grants  {kind}: {detail}", self.trial.scene.grants());
        *self.counts.entry(kind.to_owned()).or_default() += 1;
    }

    /// For a lock or a request.
    fn unique_name(&self) -> String {
        self.began.elapsed().as_nanos().to_string()
    }

    fn below(&mut self, bound: usize) -> usize {
        self.trial.random.below(bound as u64) as usize
    }
}
