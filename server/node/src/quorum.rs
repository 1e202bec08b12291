//! Counts majorities of the voters.
//!
//! During a change of members, Raft allows a *joint configuration* with two sets of voters, the old
//! and the new. An election or a commit then needs a majority of each set. `membership` changes one
//! voter at a time and writes only one set, but openraft's type can hold two.
//!
//! Source: the package `quorum` of etcd's Raft.

use crate::types::Membership;
use std::collections::BTreeSet;

/// The smallest number of voters that is a majority of `voters`.
pub(crate) const fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// The voters of one membership: one set, or two in a joint configuration.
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

    /// Whether the nodes that `counts` selects may have committed entries without any other node.
    ///
    /// Unlike in [`Self::is_met_by`], a majority of either set of a joint configuration is enough.
    /// The old set decides alone just before the change of members, and the new set just after it.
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
