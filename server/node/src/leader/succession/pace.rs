//! Spaces out automatic leadership transfers, because each one interrupts all clients.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a voter must have been a better leader than this node before it gets the leadership.
///
/// A brief advantage means nothing: nodes that share a disk see it fill a moment apart, and nodes
/// that compile the same policy finish a moment apart.
const STEADY: Duration = Duration::from_secs(1);
/// The least time between two automatic transfers. It is longer than a failed transfer takes under
/// any Raft profile.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Pace {
    eligible_since: BTreeMap<u64, Instant>,
    paused_until: Option<Instant>,
}

impl Pace {
    /// Returns the voter to hand over to now, if any. `ranked` lists the voters that would solve
    /// the leader's problem, best first.
    ///
    /// The result is the best voter that has been in that list for `STEADY`. After each choice,
    /// nobody is chosen for `PAUSE`.
    pub(super) fn choose(&mut self, ranked: &[u64], now: Instant) -> Option<u64> {
        self.eligible_since.retain(|id, _| ranked.contains(id));
        for id in ranked {
            self.eligible_since.entry(*id).or_insert(now);
        }
        if self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        let best = ranked.iter().find(|id| now >= self.eligible_since[id] + STEADY)?;
        self.paused_until = Some(now + PAUSE);
        Some(*best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_voter_takes_over_if_that_lasts_and_not_twice_in_a_row() {
        let mut pace = Pace::default();
        let start = crate::runtime::now();
        let mut choose =
            |seconds, ranked: &[u64]| pace.choose(ranked, start + Duration::from_secs(seconds));
        assert_eq!(choose(0, &[2, 3]), None);
        assert_eq!(choose(1, &[]), None);
        assert_eq!(choose(2, &[2, 3]), None, "their advantage came and went");
        assert_eq!(choose(3, &[2, 3]), Some(2));
        assert_eq!(choose(12, &[2, 3]), None);
        assert_eq!(choose(13, &[4, 3]), Some(3));
    }
}
