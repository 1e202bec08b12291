//! Counts majorities of the voters.
//!
//! A joint configuration has two sets of voters, the old and the new. Raft needs a majority of each.
//!
//! Source: the package `quorum` of etcd's Raft.

use crate::types::Membership;
use std::collections::BTreeSet;

/// The size of the smallest majority of so many voters.
pub(crate) const fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// The sets of voters of one membership.
#[derive(Debug, Clone)]
pub(crate) struct Quorum(Vec<BTreeSet<u64>>);

impl Quorum {
    pub(crate) fn of(members: &Membership) -> Self {
        Self(members.get_joint_config().clone())
    }

    #[cfg(test)]
    pub(crate) fn of_sets(sets: &[&[u64]]) -> Self {
        Self(sets.iter().map(|voters| voters.iter().copied().collect()).collect())
    }

    /// Whether the nodes that `counts` selects can elect a leader and commit entries.
    pub(crate) fn is_met_by(&self, counts: impl Fn(u64) -> bool) -> bool {
        !self.0.is_empty() && self.0.iter().all(|voters| is_majority(voters, &counts))
    }

    /// Whether those nodes may have committed entries by themselves. A majority of either set is enough
    /// for that, because each set decides alone just before or just after a change of members.
    pub(crate) fn may_have_been_met_by(&self, counts: impl Fn(u64) -> bool) -> bool {
        self.0.iter().any(|voters| is_majority(voters, &counts))
    }
}

fn is_majority(voters: &BTreeSet<u64>, counts: impl Fn(u64) -> bool) -> bool {
    voters.iter().filter(|id| counts(**id)).count() >= majority_of(voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(bits: u64) -> impl Fn(u64) -> bool {
        move |id| bits & (1 << id) != 0
    }

    #[test]
    fn a_quorum_shares_a_voter_with_all_who_may_have_committed() {
        let sets: Vec<Vec<u64>> =
            (1..32).map(|bits| (0..5).filter(|id| nodes(bits)(*id)).collect()).collect();
        for old in &sets {
            for new in &sets {
                let quorum = Quorum::of_sets(&[old, new]);
                assert!(quorum.is_met_by(|_| true));
                for bits in (0..32).filter(|bits| quorum.is_met_by(nodes(*bits))) {
                    assert!(quorum.may_have_been_met_by(nodes(bits)));
                    assert!(!quorum.may_have_been_met_by(nodes(!bits)), "{quorum:?} {bits:b}");
                }
            }
        }
    }

    #[test]
    fn a_joint_configuration_needs_a_majority_of_each_set() {
        let joint = Quorum::of_sets(&[&[1, 2, 3], &[3, 4, 5]]);
        assert!(!joint.is_met_by(|id| id <= 3));
        assert!(joint.may_have_been_met_by(|id| id <= 2));
        assert!(joint.is_met_by(|id| (2..=4).contains(&id)));
        assert!(!Quorum::of_sets(&[]).is_met_by(|_| true), "an empty node has no quorum");
    }
}
