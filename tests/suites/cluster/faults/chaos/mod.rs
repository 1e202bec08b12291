//! All faults that the service claims to survive, up to three at once.
//!
//! A *storm* deals faults from a shuffled deck (`storm`). In the *calm* after it, the machines are well
//! again (`site`), and an operator does only what a supervisor would or what a node has said (`calm`).
//! With `LEASEHOLD_RELEASED_BIN`, the cluster begins on that release and is upgraded amid faults.

#![allow(clippy::print_stderr, reason = "the story and the report are what a run shows")]

mod calm;
mod holder;
mod site;
mod storm;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use leasehold_harness::{Files, Random, Server, leasehold_bin};

use super::trial::{Trial, busy_trial, is_long};
use crate::PATIENCE;
use crate::job::Job;
use holder::{assert_served, leaves_a_quorum};
use site::Site;
use storm::{Fault, Storm};

#[test]
#[ignore = "needs libfaketime, CAP_SYS_ADMIN, TUN, nftables"]
fn everything_goes_wrong() {
    let site = Site::new();
    let released = std::env::var("LEASEHOLD_RELEASED_BIN").ok();
    let initial_members = site.nodes(released.as_deref().unwrap_or(leasehold_bin()));
    busy_trial(&initial_members, 4, |trial| {
        let mut chaos = Chaos {
            trial,
            site: &site,
            places: (1..=3).map(|id| (id, id)).collect(),
            last_id: 3,
            older: BTreeMap::new(),
            clones: Vec::new(),
            harmed: None,
            sick_disks: BTreeSet::new(),
            unfit: BTreeSet::new(),
            began: Instant::now(),
            counts: BTreeMap::new(),
        };
        // What happens in a round draws numbers too, and must not change the later rounds.
        let mut dealer = Random::new(chaos.trial.random.below(u64::MAX));
        if released.is_some() {
            chaos.upgrade();
        }
        chaos.round(&[Fault::DeadDns, Fault::Kill], true);
        while chaos.trial.goes_on() {
            let mut deck = Fault::ALL.to_vec();
            while !deck.is_empty() {
                chaos.trial.random = Random::new(dealer.below(u64::MAX));
                let hand = (1 + chaos.below(4)).min(3).min(deck.len());
                let hand: Vec<_> =
                    (0..hand).map(|_| deck.swap_remove(chaos.below(deck.len()))).collect();
                // A holder makes a round last for its TTL, which is too long for CI.
                chaos.round(&hand, is_long() && leaves_a_quorum(&hand));
            }
        }
        chaos.counts.iter().for_each(|(what, count)| eprintln!("{count:>6} {what}"));
        for effect in ["CloneBarred", "PolicyInForce", "Removed", "Transferred"] {
            assert!(
                !is_long() || chaos.counts.contains_key(effect),
                "no fault has led to {effect}"
            );
        }
        // The next seed begins as it would alone.
        (1..=3).for_each(|place| site.machine(place).clock.step(0));
    });
}

struct Chaos<'a, 'b> {
    trial: &'a mut Trial<'b>,
    site: &'a Site,
    /// The machine of each member.
    places: BTreeMap<u64, u64>,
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
    counts: BTreeMap<String, u64>,
}

impl Chaos<'_, '_> {
    fn round(&mut self, hand: &[Fault], has_holder: bool) {
        let round_trip = Duration::from_millis([0, 2, 30][self.below(3)]);
        self.tell("RoundTrip", format_args!("{round_trip:?}"));
        (1..=3).for_each(|place| self.site.machine(place).uplink.set_round_trip(round_trip));
        for id in self.trial.cluster.ids() {
            if !self.older.contains_key(&id) || self.below(10) == 0 {
                // As the snapshot of a volume: no write is in between.
                let node = self.trial.cluster.node(id);
                node.freeze();
                self.older.insert(id, Files::read(node.data_dir()));
                node.thaw();
            }
        }
        let holder = has_holder.then(|| Job::start("holder/job", &self.trial.cluster.addresses()));
        let mut storm = Storm::begin(self);
        for fault in hand {
            storm.inflict(self, *fault);
            self.trial.stay_within(0..800);
        }
        match holder {
            Some(holder) => {
                assert_served(holder, self.trial);
                self.tell("LockKept", format_args!("through {hand:?}"));
            }
            None => self.trial.stay_within(1_000..4_000),
        }
        let put_back = storm.end(self);
        self.calm(put_back);
    }

    /// Upgrades node by node, with faults while the releases are mixed.
    fn upgrade(&mut self) {
        for id in 1..=3 {
            self.tell("Upgrade", format_args!("node {id}"));
            let cluster = &mut *self.trial.cluster;
            assert!(cluster.stop(id, PATIENCE).success());
            cluster.node_mut(id).run_from(leasehold_bin());
            self.calm(None);
            let choices = [
                [Fault::KeyRotation, Fault::PolicyChange],
                [Fault::Kill, Fault::Freeze],
                [Fault::Isolate, Fault::Cut],
            ];
            let hand = choices.map(|pair| pair[self.below(2)]);
            self.round(&hand, false);
        }
    }

    /// A node reads the file once a second.
    fn roll_keys(&mut self, steps: &[&[&str]]) {
        for lines in steps {
            self.site.write_keys(lines);
            self.trial.stay_within(1_000..2_000);
        }
    }

    /// Adds a line to the story, and counts its kind for the report.
    fn tell(&mut self, kind: &str, detail: std::fmt::Arguments<'_>) {
        let (at, grants) = (self.began.elapsed().as_secs_f64(), self.trial.grants());
        eprintln!("{at:7.1} s {grants:>7} grants  {kind}: {detail}");
        *self.counts.entry(kind.to_owned()).or_default() += 1;
    }

    fn below(&mut self, bound: usize) -> usize {
        self.trial.random.below(bound as u64) as usize
    }
}
