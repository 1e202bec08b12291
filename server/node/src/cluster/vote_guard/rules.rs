//! The decisions of the vote guard, from plain values.

use crate::log_end::{GrantPause, LogEnd, PossibleLoss};
use crate::quorum::Quorum;
use crate::types::LogId;
use std::collections::BTreeMap;

/// Which candidates a node supports, itself included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stance {
    /// The other voters were not asked yet.
    Starting,
    Abstains,
    /// It supports logs that end here or later.
    From(Option<LogId>),
    /// Raft decides alone.
    Confirmed,
}

impl Stance {
    pub(super) fn supports(self, last: Option<LogId>) -> bool {
        match self {
            Self::Starting | Self::Abstains => false,
            Self::From(least) => last >= least,
            Self::Confirmed => true,
        }
    }
}

/// The stance of a node whose log is not confirmed (V2 and V3). A silent voter is `None`.
pub(super) fn stance(own: LogEnd, others: &[Option<LogEnd>]) -> Stance {
    let could_lead = |end: &&LogEnd| {
        end.possible_loss.is_none_or(|possible_loss| possible_loss.is_covered_by(end.last))
    };
    let longest = others.iter().flatten().filter(could_lead).filter_map(|end| end.last).max();
    match own.possible_loss {
        Some(PossibleLoss { upto: None, .. }) => Stance::Abstains,
        possible_loss => {
            Stance::From(longest.max(possible_loss.and_then(|possible_loss| possible_loss.upto)))
        }
    }
}

/// What a node knows of the logs while no voter leads.
#[derive(Debug)]
pub(super) struct Logs<'a> {
    pub(super) id: u64,
    pub(super) own: LogEnd,
    /// The other voters by their ids. A silent one is `None`.
    pub(super) others: BTreeMap<u64, Option<LogEnd>>,
    /// The log of this node's last leader, if that one answers and has not restarted.
    pub(super) of_last_leader: Option<LogEnd>,
    pub(super) quorum: &'a Quorum,
}

/// What a node records about a possible loss.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Settlement {
    /// The grant pause that it owes from now on, and the end of the longest log.
    pub(super) owes: Option<(GrantPause, Option<LogId>)>,
    /// Its possible loss, with a bound that some log covers.
    pub(super) bounded: Option<PossibleLoss>,
}

impl Logs<'_> {
    /// Bounds this node's possible loss by its last leader's log (V3), or else by the longest log at the
    /// price of a grant pause (V4).
    pub(super) fn settle(&self) -> Settlement {
        if let Some(loss @ PossibleLoss { upto: None, has_vote: true, .. }) = self.own.possible_loss
            && let Some(leader) = self.of_last_leader
        {
            return Settlement {
                owes: None,
                bounded: Some(PossibleLoss { upto: leader.last, ..loss }),
            };
        }
        if self.others.values().any(Option::is_none) {
            return Settlement::default();
        }
        let longest = self.all().filter_map(|(_, end)| end.last).max();
        let pause = self.pause_beyond(longest);
        let owes_already = |end: &LogEnd| end.owed.floor >= pause.floor;
        let others = || self.others.values().flatten();
        // Only a voter with a possible loss begins: it may yet learn more from its last leader.
        let is_owed = self.own.possible_loss.is_some() || others().any(owes_already);
        let gives_in =
            |loss: &PossibleLoss| !loss.is_covered_by(longest) && others().all(owes_already);
        let given_up = self.own.possible_loss.filter(gives_in);
        Settlement {
            owes: (is_owed && !owes_already(&self.own)).then_some((pause, longest)),
            bounded: given_up.map(|loss| PossibleLoss { upto: longest, ..loss }),
        }
    }

    /// The grant pause that covers all that may have been committed after the end of this log.
    fn pause_beyond(&self, longest: Option<LogId>) -> GrantPause {
        let losses = self.all().filter_map(|(id, end)| Some((id, end.possible_loss?)));
        let beyond: BTreeMap<u64, PossibleLoss> =
            losses.filter(|(_, loss)| !loss.is_covered_by(longest)).collect();
        if !self.quorum.may_have_been_met_by(|id| beyond.contains_key(&id)) {
            return GrantPause::default();
        }
        beyond.values().map(|loss| loss.cost).fold(GrantPause::default(), GrantPause::max)
    }

    fn all(&self) -> impl Iterator<Item = (u64, LogEnd)> {
        let others = self.others.iter().filter_map(|(id, end)| Some((*id, (*end)?)));
        others.chain([(self.id, self.own)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples::log_id;

    fn whole(last: u64) -> LogEnd {
        LogEnd { last: Some(log_id(2, last)), ..LogEnd::default() }
    }

    fn with_loss(last: u64, upto: Option<u64>) -> LogEnd {
        let cost = GrantPause { floor: 1_000 + last, ttl_ms: 100 - last };
        LogEnd {
            possible_loss: Some(PossibleLoss {
                upto: upto.map(|it| log_id(2, it)),
                has_vote: true,
                cost,
            }),
            ..whole(last)
        }
    }

    /// The shortest log of the same term that it supports.
    fn least(own: LogEnd, others: &[Option<LogEnd>]) -> Option<u64> {
        (0..20).find(|last| stance(own, others).supports(Some(log_id(2, *last))))
    }

    #[test]
    fn a_voter_supports_no_log_that_lacks_what_it_or_a_witness_may_have_acknowledged() {
        assert_eq!(least(whole(5), &[None, None]), Some(0), "Raft compares with its own");
        assert_eq!(least(whole(5), &[Some(whole(5)), Some(whole(9))]), Some(9));
        assert_eq!(least(with_loss(5, Some(7)), &[Some(whole(6)), None]), Some(7));
        assert_eq!(least(with_loss(5, None), &[Some(whole(19)), None]), None);
        assert!(stance(with_loss(5, Some(7)), &[]).supports(Some(log_id(3, 6))), "a later term");
    }

    #[test]
    fn a_longer_log_that_cannot_lead_blocks_no_election() {
        assert_eq!(least(whole(5), &[Some(whole(5)), Some(with_loss(9, None)), None]), Some(5));
        assert_eq!(least(whole(5), &[Some(with_loss(9, Some(9))), None]), Some(9));
    }

    fn logs<'a>(nth: usize, ends: &[LogEnd], quorum: &'a Quorum) -> Logs<'a> {
        let id = nth as u64;
        let others = (0..).zip(ends.iter().copied().map(Some)).filter(|(other, _)| *other != id);
        Logs { id, own: ends[nth], others: others.collect(), of_last_leader: None, quorum }
    }

    /// Each log that a voter can find, with the last entry that it has really acknowledged.
    fn every_fate() -> Vec<(u64, LogEnd)> {
        let mut all = Vec::new();
        for acknowledged in 1..=3 {
            all.push((acknowledged, whole(acknowledged)));
            for last in 1..=acknowledged {
                all.push((acknowledged, with_loss(last, None)));
                all.push((acknowledged, with_loss(last, Some(acknowledged))));
            }
        }
        all
    }

    fn can_win(candidate: usize, ends: &[LogEnd], quorum: &Quorum) -> bool {
        let last = ends[candidate].last;
        let votes = |voter: usize| {
            let others: Vec<_> = logs(voter, ends, quorum).others.into_values().collect();
            ends[voter].last <= last && stance(ends[voter], &others).supports(last)
        };
        votes(candidate) && quorum.is_met_by(|id| votes(id as usize))
    }

    fn settle_in_turns(fates: [(u64, LogEnd); 3]) {
        let quorum = Quorum::of_sets(&[&[0, 1, 2]]);
        let mut acknowledged = fates.map(|(index, _)| index);
        acknowledged.sort_unstable();
        let committed = Some(log_id(2, acknowledged[1]));
        let mut ends = fates.map(|(_, end)| end);
        for nth in (0..3).cycle().take(12) {
            for winner in (0..3).filter(|it| can_win(*it, &ends, &quorum)).map(|it| ends[it]) {
                assert!(winner.last >= committed || winner.owed.floor > 0, "{fates:?}");
            }
            let Settlement { owes, bounded } = logs(nth, &ends, &quorum).settle();
            let end = &mut ends[nth];
            end.owed = owes.map_or(end.owed, |(pause, _)| pause);
            end.possible_loss = bounded.or(end.possible_loss);
        }
        assert!((0..3).any(|it| can_win(it, &ends, &quorum)), "nobody can lead: {fates:?}");
        let has_whole_quorum = quorum.is_met_by(|id| ends[id as usize].possible_loss.is_none());
        assert!(!has_whole_quorum || ends.iter().all(|end| end.owed.floor == 0), "{fates:?}");
    }

    #[test]
    fn whatever_three_voters_have_lost_they_elect_one_that_has_all_commits_or_owes_a_pause() {
        for first in every_fate() {
            for second in every_fate() {
                every_fate().into_iter().for_each(|third| settle_in_turns([first, second, third]));
            }
        }
    }

    #[test]
    fn a_pause_needs_every_answer_and_the_last_leader_spares_it() {
        let quorum = Quorum::of_sets(&[&[0, 1, 2]]);
        let mut logs = logs(0, &[with_loss(6, None), with_loss(5, Some(7)), whole(6)], &quorum);
        let both = GrantPause { floor: 1_006, ttl_ms: 95 };
        assert_eq!(logs.settle(), Settlement { owes: Some((both, whole(6).last)), bounded: None });
        logs.others.insert(1, None);
        assert_eq!(logs.settle(), Settlement::default());
        logs.of_last_leader = Some(whole(6));
        let bounded = with_loss(6, Some(6)).possible_loss;
        assert_eq!(logs.settle(), Settlement { owes: None, bounded });
    }
}
