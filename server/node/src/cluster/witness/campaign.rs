//! The answers that a candidate has collected in its election, and the rules W2 to W4 as functions
//! without I/O.
//!
//! The rules are stated in the parent module. A *witness* is a process that has had all committed
//! entries, and has kept running since. It *vouches* for a candidate that it supports and whose log
//! has all its entries. If the voters that do not vouch are a quorum, the election is a *cold
//! start*: the nodes may be running on old copies of their data.

use crate::quorum::Quorum;
use crate::types::LogId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The last election in which this node has asked for votes.
#[derive(Debug, Default)]
pub(super) struct Campaign {
    pub(super) term: u64,
    /// When this node first asked for a vote in `term`.
    pub(super) began: Option<Instant>,
    /// The voters that were asked for their vote, and whose call has neither returned nor failed
    /// yet.
    pub(super) awaited: BTreeSet<u64>,
    /// The answers of the voters that have voted for this node, or already follow it, in `term`.
    pub(super) ballots: BTreeMap<u64, Ballot>,
}

/// What a voter said about itself when it supported the candidate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ballot {
    pub(super) process: u64,
    pub(super) is_witness: bool,
    /// The last entry of the voter's log.
    pub(super) last: Option<LogId>,
}

/// The node that has won an election.
#[derive(Debug, Clone, Copy)]
pub(super) struct Winner {
    pub(super) id: u64,
    pub(super) term: u64,
    pub(super) is_witness: bool,
}

impl Campaign {
    /// Whether the election was a cold start: the voters that do not vouch for the winner are a
    /// quorum (W2 and W3). `holds` tells whether the winner's log has a given entry.
    pub(super) fn is_cold(
        &self,
        winner: Winner,
        quorum: &Quorum,
        holds: impl Fn(LogId) -> bool,
    ) -> bool {
        // An entry of the winner's own term can only have come from the winner.
        let is_known = |last: LogId| last.leader_id.term == winner.term || holds(last);
        let vouches = |voter| {
            if voter == winner.id {
                return winner.is_witness;
            }
            let is_this_election = self.term == winner.term;
            let ballot = self.ballots.get(&voter);
            is_this_election
                && ballot.is_some_and(|it| it.is_witness && it.last.is_none_or(is_known))
        };
        let is_cold = quorum.may_have_been_met_by(|voter| !vouches(voter));
        let is_witness_in_term = |voter: u64| {
            if voter == winner.id {
                return winner.is_witness;
            }
            self.term == winner.term && self.ballots.get(&voter).is_some_and(|it| it.is_witness)
        };
        debug_assert!(
            is_cold || !quorum.is_met_by(|voter| !is_witness_in_term(voter)),
            "W2 and W3: unless the start is cold, every quorum has a witness of this election"
        );
        is_cold
    }

    /// Whether the winner may send entries and heartbeats to a process of `voter` (W4).
    ///
    /// `since` is when the winner first met the process. `acked` is when the winner sent the newest
    /// message that a quorum has acknowledged. The process is admitted in three cases:
    ///
    /// - It has voted for the winner, so W3 has taken it into account.
    /// - It was already running when the election began, so it has forgotten nothing since.
    /// - A quorum has acknowledged a message that was sent after the process appeared. So no other
    ///   leader had been elected by then, and the process cannot have forgotten one.
    pub(super) fn admits(
        &self,
        voter: u64,
        process: u64,
        since: Instant,
        acked: Option<Instant>,
    ) -> bool {
        let has_voted = self.ballots.get(&voter).is_some_and(|it| it.process == process);
        let is_older_than_election = self.began.is_some_and(|began| since <= began);
        let is_outlived = acked.is_some_and(|acked| since <= acked);
        has_voted || is_older_than_election || is_outlived
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples::log_id;
    use std::time::Duration;

    const WINNER: Winner = Winner { id: 1, term: 9, is_witness: true };
    const VOUCHES: Ballot = Ballot { process: 7, is_witness: true, last: None };

    fn campaign(ballots: impl IntoIterator<Item = (u64, Ballot)>) -> Campaign {
        Campaign {
            term: WINNER.term,
            ballots: ballots.into_iter().collect(),
            ..Campaign::default()
        }
    }

    #[test]
    fn a_start_is_cold_unless_half_of_the_voters_vouch() {
        for size in 1..=5 {
            let voters: Vec<u64> = (1..=size).collect();
            // Node 6 is a learner in every case.
            for bits in 0..64 {
                let vouchers = (1..=6).filter(|id| bits & (1 << (id - 1)) != 0);
                let count = vouchers.clone().filter(|id| voters.contains(id)).count();
                let winner = Winner { is_witness: bits & 1 != 0, ..WINNER };
                let campaign = campaign(vouchers.map(|id| (id, VOUCHES)));
                let is_cold = campaign.is_cold(winner, &Quorum::of_sets(&[&voters]), |_| true);
                assert_eq!(is_cold, 2 * count < voters.len(), "{campaign:?} of {size}");
            }
        }
        let joint = Quorum::of_sets(&[&[1, 2, 3], &[3, 4, 5]]);
        assert!(campaign([(2, VOUCHES), (3, VOUCHES)]).is_cold(WINNER, &joint, |_| true));
    }

    #[test]
    fn only_a_witness_of_this_term_whose_log_the_winner_holds_vouches() {
        let quorum = Quorum::of_sets(&[&[1, 2, 3]]);
        let vouches = |winner, ballot| {
            !campaign([(2, ballot)]).is_cold(winner, &quorum, |id| id == log_id(8, 5))
        };
        let ending = |term, index| Ballot { last: Some(log_id(term, index)), ..VOUCHES };
        assert!(vouches(WINNER, ending(8, 5)));
        assert!(vouches(WINNER, ending(9, 6)), "the first append has overtaken the request");
        assert!(!vouches(WINNER, ending(7, 5)));
        assert!(!vouches(WINNER, Ballot { is_witness: false, ..VOUCHES }));
        assert!(!vouches(Winner { term: 10, ..WINNER }, VOUCHES));
    }

    #[test]
    fn a_process_that_is_newer_than_the_election_has_voted_or_waits_for_a_quorum() {
        let start = crate::runtime::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let campaign = Campaign { began: Some(at(5)), ..campaign([(2, VOUCHES)]) };
        assert!(campaign.admits(2, VOUCHES.process, at(7), None));
        assert!(campaign.admits(2, 8, at(4), None));
        assert!(!campaign.admits(2, 8, at(7), None));
        assert!(!campaign.admits(2, 8, at(7), Some(at(6))));
        assert!(campaign.admits(2, 8, at(7), Some(at(8))));
    }
}
