//! Chooses the next leader, and transfers the leadership to it under load.
//!
//! The leader pauses its proposals, finishes those in flight, and then triggers the target's
//! election. Requests that queue meanwhile fail with `NoLeader`, so they are safe to retry.

use crate::cluster::replica::Replica;
use crate::leader::batcher::Batcher;
use crate::leader::leadership::step_down;
use crate::runtime;
use crate::types::{CommittedLeader, LogId};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use std::sync::Arc;
use std::time::Duration;

/// A target with more lag would stall all clients while it catches up.
const BEHIND_MAX: u64 = 1_000;

/// Why leadership was not handed over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// No such node.
    #[error("node {id} is not a member of the cluster")]
    Unknown {
        /// The node's id.
        id: u64,
    },
    /// It has no vote.
    #[error("node {id} is a learner, and only a voter can lead: promote it first")]
    Learner {
        /// The node's id.
        id: u64,
    },
    /// The target has not replied within the leader lease.
    #[error("node {id} is unreachable")]
    Silent {
        /// The node's id.
        id: u64,
    },
    /// The target lags too far.
    #[error("node {id} is {entries} log entries behind: try again when it has caught up")]
    Behind {
        /// The node's id.
        id: u64,
        /// Its lag.
        entries: u64,
    },
    /// There is no voter that could take over.
    #[error("no other voter can take over as leader: none is both reachable and caught up")]
    NoCandidate,
    /// Another transfer is in progress.
    #[error("a leadership transfer is already in progress")]
    UnderWay,
    /// The target did not take over in time, and this node stepped down.
    #[error(
        "node {id} did not take over as leader within {within_ms} ms: this node has stepped down, \
         and the voters elect a leader among themselves"
    )]
    NotDone {
        /// The node's id.
        id: u64,
        /// How long it had, in milliseconds.
        within_ms: u64,
    },
    /// Another node won the election.
    #[error("node {leader} became the leader instead of node {id}")]
    Another {
        /// The target.
        id: u64,
        /// The new leader.
        leader: u64,
    },
    /// Raft has stopped.
    #[error("the node is stopping")]
    Stopping,
}

/// A voter as the leader sees it.
#[derive(Debug, Clone, Copy)]
struct Voter {
    id: u64,
    /// It replied within the leader lease.
    answers: bool,
    /// The newest entry that it is known to have.
    has: Option<LogId>,
}

pub(crate) struct Transfer<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) batcher: &'a Arc<Batcher>,
}

impl Transfer<'_> {
    pub(crate) async fn run(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let leader = *self.replica.leading.borrow();
        let leader =
            leader.ok_or_else(|| TransferError::NotLeader { leader: self.replica.leader() })?;
        if to == Some(self.replica.id) {
            return Ok(self.replica.id);
        }
        let leads = self.transfer_to(self.choose_target(to)?, leader).await?;
        match to {
            Some(id) if id != leads => Err(TransferError::Another { id, leader: leads }),
            _ => Ok(leads),
        }
    }

    /// Transfers the term of `leader` to an eligible voter.
    pub(crate) async fn transfer_to(
        &self,
        target: u64,
        leader: CommittedLeader,
    ) -> Result<u64, TransferError> {
        let held = self.batcher.hold().ok_or(TransferError::UnderWay)?;
        let began = runtime::now();
        // An entry that is still uncommitted then stays in the log for the next leader.
        let election = self.replica.timing.election();
        let _ = runtime::timeout_at(began + election / 2, held.idle()).await;
        self.replica
            .raft
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|_| TransferError::Stopping)?;
        tracing::info!(to = target, "handing leadership over");
        match runtime::timeout_at(began + election, self.await_successor(leader)).await {
            Some(Ok(successor)) if successor != self.replica.id => Ok(successor),
            Some(Err(error)) => Err(error),
            // After a failed transfer, Raft stands for election by itself.
            Some(Ok(_)) | None => {
                step_down(self.replica, leader).await;
                Err(TransferError::NotDone { id: target, within_ms: runtime::ms(election) })
            }
        }
    }

    pub(crate) fn choose_target(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let voters = self.voters();
        let newest = self.replica.raft.data_metrics().borrow_watched().last_log;
        let lacks = |voter: &Voter| lacking(newest, voter.has);
        let Some(id) = to else {
            let can = |voter: &&Voter| voter.answers && lacks(voter) <= BEHIND_MAX;
            let best = voters.iter().filter(can).max_by_key(|voter| voter.has);
            return best.map(|voter| voter.id).ok_or(TransferError::NoCandidate);
        };
        let Some(voter) = voters.iter().find(|voter| voter.id == id) else {
            return Err(match self.replica.members().get_node(&id) {
                Some(_) => TransferError::Learner { id },
                None => TransferError::Unknown { id },
            });
        };
        match lacks(voter) {
            _ if !voter.answers => Err(TransferError::Silent { id }),
            entries if entries > BEHIND_MAX => Err(TransferError::Behind { id, entries }),
            _ => Ok(id),
        }
    }

    /// The other voters.
    fn voters(&self) -> Vec<Voter> {
        let lease = Duration::from_millis(self.replica.timing.election_max_ms);
        let metrics = self.replica.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let has = |id| metrics.replication.as_ref().and_then(|all| all.get(&id).copied().flatten());
        let answered = |id| metrics.heartbeat.as_ref()?.get(&id).copied().flatten();
        let answers = |id| answered(id).is_some_and(|at| at.elapsed() < lease);
        let others = self.replica.raft.voter_ids().filter(|id| *id != self.replica.id);
        others.map(|id| Voter { id, answers: answers(id), has: has(id) }).collect()
    }

    /// Waits for the leader of a term after `before`.
    async fn await_successor(&self, before: CommittedLeader) -> Result<u64, TransferError> {
        // Raft knows first. A caller that is told of the successor must not find this node leading.
        let mut leading = self.replica.leading.clone();
        leading.wait_for(|now| *now != Some(before)).await.map_err(|_| TransferError::Stopping)?;
        let mut metrics = self.replica.raft.server_metrics();
        loop {
            {
                let now = metrics.borrow_watched();
                let term = now.vote.leader_id.term;
                if let Some(leader) = now.current_leader.filter(|_| term > before.term) {
                    return Ok(leader);
                }
            }
            metrics.changed().await.map_err(|_| TransferError::Stopping)?;
        }
    }
}

fn lacking(newest: Option<LogId>, has: Option<LogId>) -> u64 {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    index(newest).saturating_sub(index(has))
}
