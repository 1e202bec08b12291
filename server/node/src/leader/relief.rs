//! Decides when a leader that cannot serve is relieved by a voter that is better off.
//!
//! `transfer` carries that out, and chooses the target of any other transfer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a voter must have been better off than the leader. Nodes that share a disk see it
/// fill a moment apart.
const STEADY: Duration = Duration::from_secs(1);
/// The pause after an attempt. Each one interrupts all clients.
const PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Relief {
    since: BTreeMap<u64, Instant>,
    paused_until: Option<Instant>,
}

impl Relief {
    /// Takes the voters that could relieve this node now, each with a score. Returns the one
    /// to hand over to, if it is time.
    pub(crate) fn choose(&mut self, able: &BTreeMap<u64, u64>, now: Instant) -> Option<u64> {
        self.since = able.keys().map(|id| (*id, *self.since.get(id).unwrap_or(&now))).collect();
        if self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        let steady = self.since.iter().filter(|(_, since)| now >= **since + STEADY);
        let best = steady.map(|(id, _)| *id).max_by_key(|id| able.get(id))?;
        self.paused_until = Some(now + PAUSE);
        Some(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voter_with_most_space_takes_over_if_that_lasts_and_not_twice_in_a_row() {
        let mut relief = Relief::default();
        let start = crate::runtime::now();
        let mut choose = |seconds, able: &[(u64, u64)]| {
            relief.choose(&able.iter().copied().collect(), start + Duration::from_secs(seconds))
        };
        let both = &[(2, 900), (3, 100)];
        assert_eq!(choose(0, both), None);
        assert_eq!(choose(1, &[]), None);
        assert_eq!(choose(2, both), None, "their space came and went");
        assert_eq!(choose(3, both), Some(2));
        assert_eq!(choose(32, both), None);
        assert_eq!(choose(33, &[(3, 100), (4, 900)]), Some(3));
    }
}
