//! What one seed uses, and what it leaves out.
//!
//! One feature can hide the fault of another, as a writer does that empties a jammed semaphore. So
//! each seed does without about half of them.
//!
//! Source: swarm testing (Groce and others, 2012).

use std::fmt;
use std::time::Duration;

use leasehold_harness::Random;

use super::operations::Operation;
use super::storm::Fault;
use crate::faults::workload::{Feature, LAN_TTL_MIN, Workload};

/// A value of `--raft-profile`, with what the manual says of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile {
    pub(super) name: &'static str,
    pub(super) election_max: Duration,
    ttl_min: Duration,
    /// These two stay within what the profile is recommended for.
    round_trips_ms: [u64; 3],
    syncs_ms: [u64; 3],
}

const LAN: Profile = Profile {
    name: "lan",
    election_max: Duration::from_millis(800),
    ttl_min: LAN_TTL_MIN,
    round_trips_ms: [0, 2, 30],
    syncs_ms: [0, 0, 20],
};

const WAN: Profile = Profile {
    name: "wan",
    election_max: Duration::from_secs(3),
    ttl_min: Duration::from_secs(6),
    round_trips_ms: [30, 100, 150],
    syncs_ms: [0, 0, 100],
};

/// What the operator does with `--peers` and `--join` after a change of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Settings {
    Rewritten,
    NameFormerMembers,
}

#[derive(Debug)]
pub(super) struct Mix {
    pub(super) workload: Workload,
    /// The number of initial members.
    pub(super) size: u64,
    pub(super) profile: Profile,
    /// Each round picks one.
    pub(super) round_trips: Vec<Duration>,
    /// What each sync of a healthy disk takes.
    pub(super) sync: Duration,
    pub(super) settings: Settings,
    pub(super) operations: Vec<Operation>,
    pub(super) faults: Vec<Fault>,
}

impl Mix {
    /// All kinds of work on three nodes, without operations or faults.
    pub(super) fn of_all_work() -> Self {
        Self {
            workload: Workload::everything(),
            size: 3,
            profile: LAN,
            round_trips: LAN.round_trips_ms.map(Duration::from_millis).into(),
            sync: Duration::ZERO,
            settings: Settings::NameFormerMembers,
            operations: Vec::new(),
            faults: Vec::new(),
        }
    }

    pub(super) fn with_rules(mut self) -> Self {
        self.workload.features.insert(Feature::Rules);
        self
    }

    pub(super) fn with_rules_and_small_history(mut self) -> Self {
        self.workload.features.insert(Feature::SmallHistory);
        self.with_rules()
    }

    pub(super) fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let profile = if random.chance(40) { WAN } else { LAN };
        Self {
            workload: Workload::draw(&mut random, profile.ttl_min),
            // So even a few consecutive seeds have each size.
            size: [3, 1, 5, 3][(seed % 4) as usize],
            profile,
            round_trips: vec![Duration::from_millis(random.pick(&profile.round_trips_ms))],
            sync: Duration::from_millis(random.pick(&profile.syncs_ms)),
            settings: random.pick(&[Settings::Rewritten, Settings::NameFormerMembers]),
            operations: random.some_of(&Operation::ALL, 50),
            faults: random.some_of(&Fault::ALL, 25),
        }
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { size, round_trips, sync, settings, .. } = self;
        let profile = self.profile.name;
        writeln!(f, "  nodes:      {size}, {profile}, round trip {round_trips:?}, sync {sync:?}")?;
        writeln!(f, "  settings:   {settings:?}")?;
        writeln!(f, "  locks:      {:?}", self.workload.kinds)?;
        writeln!(f, "  features:   {:?}", self.workload.features)?;
        writeln!(f, "  operations: {:?}", self.operations)?;
        write!(f, "  faults:     {:?}", self.faults)
    }
}
