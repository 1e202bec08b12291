//! Ranks the voters that could lead next. There is no I/O here.
//!
//! The [`Occasion`] says which voters are eligible. Their order is the same on every occasion.

use super::error::TransferError;
use crate::quorum::Quorum;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most log entries that a successor may be behind the leader. With more, all clients would
/// stall while it catches up.
const LAG_MAX: u64 = 1_000;

/// The enforced bindings that a node cannot run, each with the reason. A *binding* applies a policy
/// to a pattern of locks. The key `None` means that the reason concerns the whole catalog of
/// policies, and not one binding.
pub type Lacks = BTreeMap<Option<Arc<str>>, String>;

/// Why the leader looks for a successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// An operator has asked for a transfer.
    Request,
    /// The leader is shutting down or was removed. It goes in any case, so any successor that keeps
    /// up is better than waiting for an election.
    Departure,
    /// The leader has noticed a problem of its own. It could stay, so it hands over only to a voter
    /// that would do better.
    Problem(Problem),
}

/// What keeps a leader from doing its work. The variants are listed from the most to the least
/// severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Problem {
    /// A quorum of voters cannot connect to the leader, although its heartbeats reach some of them.
    Uncallable,
    /// The leader's heartbeats arrive, but its log entries reach no quorum, for example because the
    /// network drops large packets.
    EntriesLost,
    DiskFull,
    PolicyMissing,
    /// The leader cannot reach a voter that other voters can reach. That voter gets no entries, and
    /// so cannot serve.
    VoterCutOff,
}

/// How well a node would do as the leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Fitness {
    /// Whether the node's disk has only the space left that is kept for releases and expiries.
    pub(super) is_full: bool,
    /// The enforced bindings that the node cannot run; `None` if it has not reported them.
    pub(super) lacks: Option<Lacks>,
    /// How many other voters the node can reach.
    pub(super) reaches: usize,
}

/// Another voter, as the leader sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Voter {
    pub(super) id: u64,
    /// Whether the voter has answered a heartbeat within the longest election timeout, and has not
    /// disconnected since.
    pub(super) follows: bool,
    /// How many of the leader's log entries the voter lacks.
    pub(super) lag: u64,
    /// Whether the voter has reported its status, and nothing in it keeps the voter from helping to
    /// form a quorum.
    pub(super) is_healthy: bool,
    pub(super) fitness: Fitness,
    pub(super) free_bytes: u64,
    /// Whether the voter can reach a quorum but cannot connect to the leader, which suggests that
    /// the fault is on the leader's side.
    pub(super) cannot_call: bool,
    /// Whether the voter lacks the entry whose commit the leader waits for, although its disk is
    /// idle. That means the entry did not arrive, rather than that it is still being synced.
    pub(super) awaits_entry: bool,
    /// Whether the voter lacks entries that the leader has purged from its log, so that only a
    /// snapshot can bring it up to date.
    pub(super) needs_snapshot: bool,
    /// Whether the voter is running but does not answer the leader. The leader knows that it runs
    /// because another voter can reach it.
    pub(super) is_cut_off: bool,
    /// Whether the voter's pings arrive at the leader, even if the leader cannot reach the voter.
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

    /// The successor for a transfer that an operator has requested: the `named` voter, or else the
    /// best one. Fails if that voter is not eligible.
    pub(super) fn on_request(&self, named: Option<u64>) -> Result<u64, TransferError> {
        let best = |occasion| self.rank(occasion).first().copied();
        // If no voter is eligible, try the best one that at least keeps up. It fails the check
        // below, but the error then names the policy that it cannot run.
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
            Occasion::Problem(problem) => self.solves(voter, problem),
        }
    }

    /// Whether handing over to `voter` would solve the leader's problem without causing a more
    /// severe one.
    ///
    /// Without the second condition, two nodes with different problems would pass the leadership
    /// back and forth for ever. If every voter has the same problem, such as a slow disk or a
    /// closed firewall, the leader stays.
    fn solves(&self, voter: &Voter, problem: Problem) -> bool {
        let Self { leader, .. } = self;
        let fitness = &voter.fitness;
        let can_grant = voter.check_keeps_up().is_ok() && voter.is_healthy && !fitness.is_full;
        let runs_as_much = fitness.lacks.is_some() && fitness.lack_beyond(leader).is_none();
        match problem {
            Problem::Uncallable => {
                // A voter that the leader cannot reach counts as shut out only if its own calls do
                // not arrive either. Otherwise, in a ring where each node can call only the next,
                // every leader would resign, although no other node would do better.
                let is_shut_out =
                    |it: &Voter| it.cannot_call || (it.is_cut_off && !it.calls_leader);
                voter.cannot_call && self.is_quorum(is_shut_out)
            }
            Problem::EntriesLost => {
                // No more entries arrive, so `voter` must win with the log that it has. Only voters
                // whose log is no longer than that would vote for it. They must also be healthy:
                // one that has not caught up since its start votes only for the longest log, which
                // is the leader's.
                let would_elect =
                    |it: &Voter| it.awaits_entry && it.is_healthy && it.lag >= voter.lag;
                // A voter that needs a snapshot is no successor. It may only be slow to receive the
                // snapshot, and another leader would have to send it again from the start.
                let could_win = would_elect(voter) && !voter.needs_snapshot;
                // A voter that is cut off from the leader cannot be asked, and is assumed to vote
                // for `voter`. If its log is longer, it wins the election itself, which is as good.
                could_win && self.is_quorum(|it| would_elect(it) || it.is_cut_off)
            }
            Problem::DiskFull => can_grant && leader.is_full,
            Problem::PolicyMissing => {
                can_grant && runs_as_much && leader.lack_beyond(fitness).is_some()
            }
            Problem::VoterCutOff => can_grant && runs_as_much && fitness.reaches > leader.reaches,
        }
    }

    /// Whether the leader and the voters that follow it are still a quorum. If not, no successor
    /// could be elected.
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
    /// If this node cannot run a binding that `other` can run, returns the reason. Returns `None`
    /// if there is no such binding, or either node has not reported its bindings.
    fn lack_beyond(&self, other: &Self) -> Option<&str> {
        let others = other.lacks.as_ref()?;
        let mut own = self.lacks.iter().flatten();
        own.find(|(binding, _)| !others.contains_key(*binding)).map(|(_, why)| why.as_str())
    }
}

#[cfg(test)]
#[path = "rank_tests.rs"]
mod tests;
