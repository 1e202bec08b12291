//! The rules V2 to V4 of the vote guard, as functions without I/O, so that tests can go through
//! every case.
//!
//! The guard protects elections from a node that has lost the end of its log. The rules are stated
//! in the parent module. In short, a node votes for no log that is behind that of a voter which
//! could lead (V2), or that lacks entries which the node may have acknowledged (V3). Once all
//! voters answer, it may *settle* for the longest of their logs, and give up the entries beyond it
//! (V4).
//!
//! A *possible loss* says that a node may have acknowledged entries that its log lacks, and its
//! `upto` is the last such entry, if that is known. A *grant pause* stops new grants until any
//! leases in lost entries have run out, and raises the tokens above its `floor`, the highest token
//! that those entries can have issued. The `cost` of a loss is the pause that is needed if no voter
//! has its entries.

use crate::log_end::{GrantPause, LogEnd, PossibleLoss};
use crate::quorum::Quorum;
use crate::types::LogId;
use std::collections::BTreeMap;

/// Which candidates a node supports, itself included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stance {
    /// The node supports nobody, because it has not yet asked the other voters (V1).
    Starting,
    /// The node supports nobody. Either it does not know how much of its log is lost (V3), or it is
    /// a sole voter that still waits for a call from a leader.
    Abstains,
    /// The node supports a candidate whose log ends at this entry or later.
    From(Option<LogId>),
    /// A leader has confirmed the node's log, or the node is new. Only Raft's own rules apply.
    Confirmed,
}

impl Stance {
    /// Whether the node may vote for a candidate whose log ends at `last`.
    pub(super) fn supports(self, last: Option<LogId>) -> bool {
        match self {
            Self::Starting | Self::Abstains => false,
            Self::From(least) => last >= least,
            Self::Confirmed => true,
        }
    }
}

/// Decides which candidates a node supports while its log is not confirmed (V2 and V3).
///
/// `others` has the log ends of the other voters, with `None` for a voter that does not answer.
pub(super) fn stance(own: LogEnd, others: &[Option<LogEnd>]) -> Stance {
    // V3 keeps a voter from standing while its own log does not cover its possible loss. If V2
    // demanded a log as long as that voter's, there might be no candidate at all.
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
    /// The log ends of the other voters by id, with `None` for a voter that does not answer.
    pub(super) others: BTreeMap<u64, Option<LogEnd>>,
    /// The log end of a voter whose running process has led this node's last term or a later one.
    /// That process has every entry that was committed up to its term. `None` if no such voter
    /// answers.
    pub(super) of_last_leader: Option<LogEnd>,
    pub(super) quorum: &'a Quorum,
}

/// What a node must store after it has compared the voters' logs. The default changes nothing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Settlement {
    /// A grant pause that the node must commit if it becomes the leader (V4), together with the end
    /// of the longest log.
    pub(super) new_pause: Option<(GrantPause, Option<LogId>)>,
    /// The node's possible loss with a new `upto`: the end of a log that exists, so that a
    /// candidate with that log can get the node's vote.
    pub(super) bounded: Option<PossibleLoss>,
}

impl Logs<'_> {
    /// Decides how an election can go ahead although voters may have lost entries.
    ///
    /// If this node does not know where its loss ends, the log of its last leader gives a bound
    /// (V3). Otherwise the node waits until all voters answer, and settles for the longest log. If
    /// committed entries may be missing from that log, all voters store a grant pause first (V4).
    pub(super) fn settle(&self) -> Settlement {
        // Without `has_vote`, the node may have forgotten a later term too, and so cannot tell who
        // its last leader was.
        if let Some(loss @ PossibleLoss { upto: None, has_vote: true, .. }) = self.own.possible_loss
            && let Some(leader) = self.of_last_leader
        {
            return Settlement {
                new_pause: None,
                bounded: Some(PossibleLoss { upto: leader.last, ..loss }),
            };
        }
        // A voter that does not answer may have the lost entries.
        if self.others.values().any(Option::is_none) {
            return Settlement::default();
        }
        let longest = self.all().filter_map(|(_, end)| end.last).max();
        let pause = self.pause_beyond(longest);
        // Every stored floor is at least 0, so this holds for all voters if no pause is needed.
        let has_stored_pause = |end: &LogEnd| end.required_pause.floor >= pause.floor;
        let others = || self.others.values().flatten();
        // A voter with an intact log stores the pause only after another voter has done so. The
        // voter with the loss may still get a bound from its last leader, which can make the pause
        // unnecessary.
        let is_pause_needed = self.own.possible_loss.is_some() || others().any(has_stored_pause);
        let may_give_up =
            |loss: &PossibleLoss| !loss.is_covered_by(longest) && others().all(has_stored_pause);
        let given_up = self.own.possible_loss.filter(may_give_up);
        let settlement = Settlement {
            new_pause: (is_pause_needed && !has_stored_pause(&self.own))
                .then_some((pause, longest)),
            bounded: given_up.map(|loss| PossibleLoss { upto: longest, ..loss }),
        };
        debug_assert!(
            self.is_safe_to_give_up(&settlement),
            "V4: entries that may be committed are given up only once all voters have a grant pause"
        );
        settlement
    }

    /// Checks V4 for an assertion: if `settlement` gives up entries that a quorum may have
    /// acknowledged, then every voter has a grant pause that covers this node's loss.
    fn is_safe_to_give_up(&self, settlement: &Settlement) -> bool {
        let Some(given_up) = settlement.bounded else { return true };
        let may_have_acknowledged_more = |id: u64| {
            let end = if id == self.id {
                Some(self.own)
            } else {
                self.others.get(&id).copied().flatten()
            };
            let loss = end.and_then(|end| end.possible_loss);
            loss.is_some_and(|loss| !loss.is_covered_by(given_up.upto))
        };
        let covers = |pause: GrantPause| pause.floor >= given_up.cost.floor;
        let own_pause = settlement.new_pause.map_or(self.own.required_pause, |(pause, _)| pause);
        let all_have_pause = covers(own_pause)
            && self.others.values().all(|end| end.is_some_and(|end| covers(end.required_pause)));
        all_have_pause || !self.quorum.may_have_been_met_by(may_have_acknowledged_more)
    }

    /// The grant pause that covers whatever may have been committed after the entry `longest`.
    ///
    /// A committed entry was acknowledged by a quorum. So if the voters that may have lost entries
    /// after `longest` are no quorum, nothing after it was committed, and the result is the
    /// default, which means no pause.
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
                assert!(winner.last >= committed || winner.required_pause.floor > 0, "{fates:?}");
            }
            let Settlement { new_pause, bounded } = logs(nth, &ends, &quorum).settle();
            let end = &mut ends[nth];
            end.required_pause = new_pause.map_or(end.required_pause, |(pause, _)| pause);
            end.possible_loss = bounded.or(end.possible_loss);
        }
        assert!((0..3).any(|it| can_win(it, &ends, &quorum)), "nobody can lead: {fates:?}");
        let has_whole_quorum = quorum.is_met_by(|id| ends[id as usize].possible_loss.is_none());
        assert!(
            !has_whole_quorum || ends.iter().all(|end| end.required_pause.floor == 0),
            "{fates:?}"
        );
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
        assert_eq!(
            logs.settle(),
            Settlement { new_pause: Some((both, whole(6).last)), bounded: None }
        );
        logs.others.insert(1, None);
        assert_eq!(logs.settle(), Settlement::default());
        logs.of_last_leader = Some(whole(6));
        let bounded = with_loss(6, Some(6)).possible_loss;
        assert_eq!(logs.settle(), Settlement { new_pause: None, bounded });
    }
}
