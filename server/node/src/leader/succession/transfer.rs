//! Passes the leader's role to a successor that has been chosen.

use super::error::TransferError;
use super::{Succession, is_running};
use crate::cluster::peers::PeerClient;
use crate::cluster::status::{Round, Surveyed};
use crate::leader::leadership::step_down;
use crate::types::{CommittedLeader, TransferRequest, Vote};
use crate::{codec, runtime};
use openraft::async_runtime::WatchReceiver as _;
use std::pin::pin;
use std::time::Duration;

/// For this many election timeouts, a leader that has resigned does not stand for election. Its
/// log is the longest, so it would win and bring its problem back.
const ELECTIONS_SAT_OUT: u32 = 3;

/// How long a leader that has left its term waits for the next one. An election saves a vote to
/// disk four times in a row, which takes seconds on slow disks.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

impl Succession {
    /// Transfers the leadership to `target`. Returns the new leader, which may be another node.
    ///
    /// It pauses new proposals, waits briefly for those in flight, and then has the target start an
    /// election. Requests that queue meanwhile fail with `NoLeader`. They never reached the log, so
    /// they are safe to retry.
    pub(crate) async fn transfer_to(&self, target: u64) -> Result<u64, TransferError> {
        let leader = self.term()?;
        let held = self.batcher.hold().ok_or(TransferError::UnderWay)?;
        // Keep this node from standing for election. Otherwise Raft would stand against the target
        // after one election timeout, and split the vote.
        let _sitting_out = self.replica.guard.sit_out();
        let began = runtime::now();
        // Wait up to half an election timeout for the batches in flight. An entry that is still
        // uncommitted after that stays in the log for the next leader.
        let election = self.replica.timing.election();
        let _ = runtime::timeout_at(began + election / 2, held.idle()).await;
        let trigger = self.replica.raft.trigger();
        trigger.transfer_leader(target).await.map_err(|_| TransferError::Stopping)?;
        tracing::info!(to = target, "handing leadership over");

        let mut successor = pin!(self.await_successor(leader));
        if let Some(successor) =
            runtime::timeout_at(runtime::now() + election, &mut successor).await
        {
            return successor;
        }
        // The target has not taken over in time. Raft accepts no more entries once a transfer has
        // begun, so this node cannot go on leading, and must leave its term. It votes for the
        // target, whose vote request may only be delayed by a slow disk.
        step_down(&self.replica, leader, Some(target)).await;
        tokio::select! {
            biased;
            successor = successor => successor,
            () = self.wait_while(ELECTED_WITHIN, |round| self.can_win(target, round)) => {
                let within_ms = runtime::ms(runtime::since(began));
                Err(TransferError::NotDone { id: target, within_ms })
            }
        }
    }

    /// Whether `target` can still win the election: it is running, and is not known to lack any of
    /// this node's log.
    ///
    /// If it cannot, this node must stop waiting for it and stand again, because it may be the only
    /// one that can be elected.
    fn can_win(&self, target: u64, round: &Round) -> bool {
        let own_last = self.replica.identity.log.last_id().map(|id| id.index);
        let report = round.get(&target).and_then(Surveyed::report);
        let is_behind = report.is_some_and(|report| report.status.log_index < own_last);
        is_running(round, target) && !is_behind
    }

    /// Waits until another node leads a term after `before`.
    async fn await_successor(&self, before: CommittedLeader) -> Result<u64, TransferError> {
        // Raft learns of the successor before this node stops serving. Wait for that stop first, so
        // that a caller who is told of the successor never finds this node still leading.
        let mut leading = self.replica.leading.clone();
        leading.wait_for(|now| *now != Some(before)).await.map_err(|_| TransferError::Stopping)?;
        let mut metrics = self.replica.raft.server_metrics();
        loop {
            {
                let now = metrics.borrow_watched();
                let is_later_term = now.vote.leader_id.term > before.term;
                let other = now.current_leader.filter(|leader| *leader != self.replica.id);
                if is_later_term && let Some(leader) = other {
                    return Ok(leader);
                }
            }
            metrics.changed().await.map_err(|_| TransferError::Stopping)?;
        }
    }

    /// Hands the leadership over after this node has been removed from the cluster.
    ///
    /// It does not wait for the election, because the new leader sends nothing to a removed node.
    pub(super) async fn retire(&self, successor: Option<u64>) {
        let trigger = self.replica.raft.trigger();
        // These calls fail only if Raft has stopped.
        if let Some(successor) = successor {
            let _ = trigger.transfer_leader(successor).await;
            runtime::sleep(self.heartbeat()).await;
        }
        let _ = trigger.refresh_server_state(None, None).await;
    }

    /// Steps down, and asks `successor` to stand for election. Unlike a transfer, this works even
    /// if no log entry can reach the successor.
    ///
    /// This node then stays out of the elections for a while, as long as the other voters are a
    /// quorum without it.
    pub(super) async fn resign(&self, successor: u64) {
        let Ok(leader) = self.replica.raft.as_leader() else { return };
        self.metrics.step_downs.inc();
        let vote = self.replica.raft.server_metrics().borrow_watched().vote;
        let _sitting_out = self.replica.guard.sit_out();
        step_down(&self.replica, leader.to_committed_leader_id(), None).await;
        self.ask_to_stand(successor, vote).await;
        let others_are_quorum = |round: &Round| {
            self.replica.quorum().is_met_by(|id| id != self.replica.id && is_running(round, id))
        };
        self.wait_while(ELECTIONS_SAT_OUT * self.replica.timing.election(), others_are_quorum)
            .await;
    }

    async fn ask_to_stand(&self, successor: u64, vote: Vote) {
        let Some(member) = self.replica.members().get_node(&successor).cloned() else { return };
        let mut client = PeerClient::new(self.replica.identity.clone(), successor, &member);
        let message = codec::encode_transfer(&TransferRequest::new(vote, successor, None));
        // A failure is ignored. If the message is lost, the voters begin an election anyway after
        // Raft's timeout.
        let _ = client.call(message, self.replica.timing.awake()).await;
    }

    /// Polls the members' status once per heartbeat interval, until `holds` is false for their
    /// answers or `time` has passed.
    async fn wait_while(&self, time: Duration, holds: impl Fn(&Round) -> bool) {
        let until = runtime::now() + time;
        while runtime::now() < until && holds(&*self.survey.round().await) {
            runtime::sleep(self.heartbeat()).await;
        }
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.replica.timing.heartbeat_ms)
    }
}
