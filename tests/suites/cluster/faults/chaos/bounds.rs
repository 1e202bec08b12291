//! How long the service may take, by its settings. `docs/guarantees.md` states the same bounds.

use std::time::Duration;

use leasehold_harness::by_tier;

use super::mix::Mix;
use crate::faults::workload::Feature;

/// Followers notice a silent leader within this time.
const SILENCE: Duration = Duration::from_secs(2);
/// A node waits this long for a peer on a connection that a fault has left dead.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest chain is a failover: two connections with their handshakes, the pre-vote, the vote, the
/// leader's first entry, the token jump, and a forwarded request with its own entry.
const COMMITS: u32 = 10;
/// The processor time that a starting node needs for the policies of [`Feature::Rules`].
const COMPILING: Duration = Duration::from_secs(2);
/// The time in which the test build copies the history of one grant to a new member, on busy processors.
const COPYING: Duration = Duration::from_micros(400);

#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// From a waiter's turn to its answer.
    pub(super) answer: Duration,
    /// From the start of a follower that its leader needs for a quorum, until both grant.
    pub(super) reelection: Duration,
    /// From the loss of a leader, or the start of a member, until that is ready and grants.
    pub(super) failover: Duration,
    /// The same from the end of any fault.
    pub(super) recovery: Duration,
}

impl Bounds {
    pub(super) fn of(mix: &Mix) -> Self {
        // Jitter adds up to a half.
        let round_trip = *mix.round_trips.iter().max().expect("there is one") * 3 / 2;
        // An entry can arrive just after a sync has begun.
        let commit = round_trip + 2 * mix.sync;
        // All nodes and callers share the processors, in CI also with other tests.
        let allowance = Duration::from_secs(by_tier(18, 2));
        let work = COMMITS * commit + allowance;

        // The first election can end in a split vote.
        let elections = SILENCE + 2 * mix.profile.election_max;
        let compiling_nodes = if mix.workload.has(Feature::Rules) { mix.size as u32 } else { 0 };
        let compiling = compiling_nodes * COMPILING;
        let failover = elections + work + compiling;
        Self {
            answer: work,
            reelection: SILENCE + work + compiling,
            failover,
            recovery: PEER_TIMEOUT + failover,
        }
    }

    /// From the start of an empty node, until it is ready and grants.
    pub(super) fn join_after(&self, grants: u64) -> Duration {
        self.recovery + COPYING * u32::try_from(grants).expect("a trial has fewer grants")
    }
}
