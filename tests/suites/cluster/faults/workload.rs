//! What the callers of a trial do, and how they behave.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_harness::Random;

/// The prefix of all resources in a trial.
pub(super) const PREFIX: &str = "f/";
/// The release of this resource is the last event of a trial.
pub(super) const END: &str = "f/end";
/// A policy gives priority 1 to the clients whose names begin like this.
pub(super) const URGENT: &str = "urgent";
/// The shortest TTL that a cluster allows under the default profile.
pub(super) const LAN_TTL_MIN: Duration = Duration::from_millis(1_600);

pub(super) fn priority_of(client: &str) -> u8 {
    u8::from(client.starts_with(URGENT))
}

/// A kind of lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Exclusive,
    ReadWrite,
    /// All requests name the same number of permits.
    Semaphore,
    /// Requests name one to three permits, and some want the lock for themselves alone.
    UnevenSemaphore,
    Election,
}

impl Kind {
    const ALL: [Self; 5] =
        [Self::Exclusive, Self::ReadWrite, Self::Semaphore, Self::UnevenSemaphore, Self::Election];

    /// They are few, so that jobs recur on the same names and have to wait.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Exclusive => &["x/0", "x/1", "x/2", "x/3"],
            Self::ReadWrite => &["m/0", "m/1"],
            Self::Semaphore => &["pool/even"],
            Self::UnevenSemaphore => &["pool/uneven"],
            Self::Election => &["election"],
        }
    }

    pub(super) fn resources(self) -> Vec<String> {
        self.names().iter().map(|name| format!("{PREFIX}{name}")).collect()
    }
}

/// Something beyond acquire, renew and release, which some of the jobs do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    /// Several locks on one explicit lease.
    Leases,
    Batches,
    /// A wait of many parts, with `keep_place`.
    WaitsInParts,
    /// One request that waits for longer than any bound of the checker.
    LongWaits,
    /// `claim_ms`.
    Claims,
    /// A second lock, whose request declares the first in `holding`.
    Holding,
    Priorities,
    Cancellations,
    ForcedReleases,
    /// More workers, who hold their locks for milliseconds. So the log always has entries in flight,
    /// and each fault meets a hand-over.
    SteadyWrites,
    RustClient,
    /// More callers, who share one Rust client and cancel some calls. It comes with [`Self::RustClient`].
    Combining,
    /// The caller's time-out is below its `wait_ms`.
    HangUps,
    /// An acquire and a renewal are sent again, some jobs later.
    LateRepeats,
    /// An acquire is sent on two connections at once.
    DoubleRepeats,
    /// The holder neither renews nor releases.
    DeadHolders,
    /// The waiter's connection stays open, but nobody reads from it.
    DeadWaiters,
    /// More callers, on locks whose policies keep changing.
    Rules,
    /// The load overruns the history, beside a daily job and a quiet domain. It needs [`Self::Rules`].
    SmallHistory,
    /// The domain has a hold target for half of the time, and some callers state their own.
    HoldTarget,
    /// More callers, who run scheduled jobs by skewed clocks.
    Jobs,
    /// A loader follows the feed, and sometimes starts again in the middle of a page.
    Feed,
}

impl Feature {
    /// Without [`Self::Rules`], which makes each start of a node take seconds, and what needs another.
    const USUAL: [Self; 16] = [
        Self::Leases,
        Self::Batches,
        Self::WaitsInParts,
        Self::LongWaits,
        Self::Claims,
        Self::Holding,
        Self::Priorities,
        Self::Cancellations,
        Self::ForcedReleases,
        Self::SteadyWrites,
        Self::RustClient,
        Self::HangUps,
        Self::LateRepeats,
        Self::DoubleRepeats,
        Self::DeadHolders,
        Self::DeadWaiters,
    ];
}

#[derive(Debug, Clone)]
pub(super) struct Workload {
    pub(super) kinds: Vec<Kind>,
    pub(super) features: BTreeSet<Feature>,
    pub(super) ttl_min: Duration,
}

impl Workload {
    /// For the trials of a single fault.
    pub(super) fn plain() -> Self {
        Self {
            kinds: vec![Kind::Exclusive, Kind::ReadWrite, Kind::UnevenSemaphore],
            features: [Feature::DeadHolders].into(),
            ttl_min: LAN_TTL_MIN,
        }
    }

    pub(super) fn everything() -> Self {
        let mut features = BTreeSet::from(Feature::USUAL);
        features.extend([Feature::Combining, Feature::HoldTarget, Feature::Jobs, Feature::Feed]);
        Self { kinds: Kind::ALL.into(), features, ttl_min: LAN_TTL_MIN }
    }

    pub(super) fn draw(random: &mut Random, ttl_min: Duration) -> Self {
        let kinds = random.some_of(&Kind::ALL, 50);
        let mut features: BTreeSet<_> = random.some_of(&Feature::USUAL, 50).into_iter().collect();
        // Only these show a waiter that is forgotten.
        features.insert(Feature::LongWaits);
        // A quiet log hides more than a busy one, so these have a second chance.
        if random.chance(50) {
            features.insert(Feature::SteadyWrites);
        }
        if features.contains(&Feature::RustClient) {
            features.insert(Feature::Combining);
        }
        // Its own generator leaves the later draws of each seed as they are.
        let mut own = random.clone().fork();
        if own.chance(50) {
            features.insert(Feature::HoldTarget);
        }
        // A loader writes log entries, which could hide a fault of an idle log.
        if own.chance(50) {
            features.insert(Feature::Feed);
        }
        // They have locks of their own, and so hide no other feature's fault.
        features.insert(Feature::Jobs);
        Self { kinds, features, ttl_min }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}
