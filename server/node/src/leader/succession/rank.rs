//! Ranks the voters that could lead next. It decides from plain values.
//!
//! The [`Occasion`] says which voters are eligible. Their order is the same on every occasion.

use super::error::TransferError;
use crate::quorum::Quorum;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A successor that lacks more entries would stall all clients while it catches up.
const LAG_MAX: u64 = 1_000;

/// The enforced bindings that a node cannot run, each with the reason. `None` stands for the whole catalog.
pub type Lacks = BTreeMap<Option<Arc<str>>, String>;

/// Why the leader looks for a successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// An operator has asked for a transfer.
    Request,
    /// The leader shuts down or was removed, so any successor is better than an election.
    Departure,
    /// Nobody has asked, so the successor must do better than the leader.
    Trouble(Trouble),
}

/// What keeps a leader from doing its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    /// A quorum cannot connect to it, although its heartbeats reach some of them.
    Uncallable,
    /// Its heartbeats arrive, but its entries reach no quorum.
    EntriesLost,
    DiskFull,
    PolicyMissing,
    /// It cannot reach a voter that others reach, so that one does not serve.
    VoterCutOff,
}

/// How well a node would do as the leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Fitness {
    pub(super) is_full: bool,
    /// `None` if the node has not told.
    pub(super) lacks: Option<Lacks>,
    /// How many other voters it reaches.
    pub(super) reaches: usize,
}

/// Another voter, as the leader sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Voter {
    pub(super) id: u64,
    /// It has answered a heartbeat within the leader lease, and has not gone since.
    pub(super) follows: bool,
    /// How many of the leader's entries it lacks.
    pub(super) lag: u64,
    /// It has sent its status, which names nothing that keeps it from helping a quorum.
    pub(super) is_healthy: bool,
    pub(super) fitness: Fitness,
    pub(super) free_bytes: u64,
    /// It reaches a quorum, but cannot connect to the leader.
    pub(super) cannot_call: bool,
    /// Its disk is idle, and yet it lacks the entry that the leader waits for.
    pub(super) awaits_entry: bool,
    /// It lacks entries that the leader's log no longer has.
    pub(super) needs_snapshot: bool,
    /// It does not answer the leader, but another voter reaches it.
    pub(super) is_cut_off: bool,
    /// Its own calls arrive at the leader.
    pub(super) calls_leader: bool,
}

/// The leader and the voters that could succeed it.
#[derive(Debug, Clone)]
pub(super) struct Candidates {
    pub(super) leader_id: u64,
    pub(super) leader: Fitness,
    pub(super) voters: Vec<Voter>,
    pub(super) quorum: Quorum,
}

impl Candidates {
    /// The ids of the eligible voters, best first.
    pub(super) fn rank(&self, occasion: Occasion) -> Vec<u64> {
        let mut eligible: Vec<&Voter> =
            self.voters.iter().filter(|voter| self.is_eligible(voter, occasion)).collect();
        eligible.sort_by_key(|voter| {
            let Fitness { is_full, lacks, reaches } = &voter.fitness;
            let lacked_bindings = lacks.as_ref().map_or(usize::MAX, Lacks::len);
            (
                !voter.is_healthy,
                *is_full,
                lacked_bindings,
                Reverse(*reaches),
                voter.lag,
                Reverse(voter.free_bytes),
            )
        });
        eligible.iter().map(|voter| voter.id).collect()
    }

    /// The voter that an operator has named, or else the best one.
    pub(super) fn on_request(&self, named: Option<u64>) -> Result<u64, TransferError> {
        let best = |occasion| self.rank(occasion).first().copied();
        // If only a policy stands in the way, the last choice lets the error name that policy.
        let id = named.or_else(|| best(Occasion::Request)).or_else(|| best(Occasion::Departure));
        let id = id.ok_or(TransferError::NoCandidate)?;
        let voter = self.voters.iter().find(|voter| voter.id == id);
        self.check_request(voter.ok_or(TransferError::Learner { id })?)?;
        Ok(id)
    }

    fn check_request(&self, voter: &Voter) -> Result<(), TransferError> {
        match voter.fitness.lack_beyond(&self.leader) {
            Some(why) => Err(TransferError::LacksPolicy { id: voter.id, why: why.to_owned() }),
            None => voter.check_keeps_up(),
        }
    }

    fn is_eligible(&self, voter: &Voter, occasion: Occasion) -> bool {
        match occasion {
            Occasion::Request => self.check_request(voter).is_ok(),
            Occasion::Departure => voter.check_keeps_up().is_ok() && self.can_elect(),
            Occasion::Trouble(trouble) => self.relieves(voter, trouble),
        }
    }

    /// Whether the voter would end the trouble, and bring no graver one. So the leadership never goes in
    /// a circle, and stays where it is if all disks are slow or all firewalls closed.
    fn relieves(&self, voter: &Voter, trouble: Trouble) -> bool {
        let Self { leader, .. } = self;
        let fitness = &voter.fitness;
        let can_grant = voter.check_keeps_up().is_ok() && voter.is_healthy && !fitness.is_full;
        let runs_as_much = fitness.lacks.is_some() && fitness.lack_beyond(leader).is_none();
        match trouble {
            Trouble::Uncallable => {
                // If each node can call only the next one, every leader is as good as this one.
                let is_shut_out =
                    |it: &Voter| it.cannot_call || (it.is_cut_off && !it.calls_leader);
                voter.cannot_call && self.is_quorum(is_shut_out)
            }
            Trouble::EntriesLost => {
                // No more entries arrive, and nobody votes for a log that is shorter than its own.
                // One that has not caught up since its start votes only for the longest: the leader's.
                let would_elect =
                    |it: &Voter| it.awaits_entry && it.is_healthy && it.lag >= voter.lag;
                // A snapshot may take long, and another leader would have to begin it again.
                let could_win = would_elect(voter) && !voter.needs_snapshot;
                // A voter that is cut off cannot be asked. If its log is longer, it wins the election itself.
                could_win && self.is_quorum(|it| would_elect(it) || it.is_cut_off)
            }
            Trouble::DiskFull => can_grant && leader.is_full,
            Trouble::PolicyMissing => {
                can_grant && runs_as_much && leader.lack_beyond(fitness).is_some()
            }
            Trouble::VoterCutOff => can_grant && runs_as_much && fitness.reaches > leader.reaches,
        }
    }

    /// Whether the leader and those who follow it are still a quorum.
    fn can_elect(&self) -> bool {
        let follows = |id| self.voters.iter().any(|it| it.id == id && it.follows);
        self.quorum.is_met_by(|id| id == self.leader_id || follows(id))
    }

    /// Whether the voters that `counts` selects are a quorum without the leader.
    fn is_quorum(&self, counts: impl Fn(&Voter) -> bool) -> bool {
        self.quorum.is_met_by(|id| self.voters.iter().any(|it| it.id == id && counts(it)))
    }
}

impl Voter {
    fn check_keeps_up(&self) -> Result<(), TransferError> {
        if !self.follows {
            return Err(TransferError::Silent { id: self.id });
        }
        if self.lag > LAG_MAX {
            return Err(TransferError::Behind { id: self.id, entries: self.lag });
        }
        Ok(())
    }
}

impl Fitness {
    /// Why this node cannot run some binding that the other one runs.
    fn lack_beyond(&self, other: &Self) -> Option<&str> {
        let others = other.lacks.as_ref()?;
        let mut own = self.lacks.iter().flatten();
        own.find(|(binding, _)| !others.contains_key(*binding)).map(|(_, why)| why.as_str())
    }
}

#[cfg(test)]
#[path = "rank_tests.rs"]
mod tests;
