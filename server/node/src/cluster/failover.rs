//! Starts an election as soon as the leader is gone, without waiting for Raft's time-outs.
//!
//! A voter that sees the leader gone ([`Replica::sees_gone`]) asks for pre-votes, and voters that
//! see the same grant them although the leader's lease still runs. Only a quorum of these starts
//! the election, in which the vote guard and Raft decide as always. Until then nothing in Raft
//! changes, so a voter that is mistaken loses nothing.

use crate::cluster::peers::PeerClient;
use crate::cluster::replica::Replica;
use crate::cluster::vote_guard::NOBODY;
use crate::codec::{self, Reply};
use crate::runtime;
use crate::types::{LeaderId, Member, TransferRequest, Vote, VoteRequest, VoteResponse};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A refused connection is an event, but silence has to be looked for.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(crate) struct Failover {
    replica: Arc<Replica>,
    /// When this node last granted a pre-vote. It does not compete with that candidate.
    yielded: Mutex<Option<Instant>>,
}

impl Failover {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, yielded: Mutex::default() }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            let refused = self.replica.identity.pools.refused.notified();
            runtime::timeout_at(runtime::now() + LOOK_EVERY, refused).await;
            let Some(vote) = self.vote_of_gone_leader().filter(|_| self.may_stand()) else {
                continue;
            };
            let has_quorum = self.wins_pre_vote(vote).await;
            if has_quorum && self.vote_of_gone_leader() == Some(vote) && self.may_stand() {
                tracing::info!(
                    leader = vote.leader_id.voted_for,
                    "a quorum has lost contact with the leader"
                );
                // This is openraft's only election that overrides the lease. It does nothing if
                // the vote has changed meanwhile.
                let to_itself = TransferRequest::new(vote, self.replica.id, None);
                let _ = self.replica.raft.handle_transfer_leader(to_itself).await;
            }
        }
    }

    /// Grants a pre-vote, or leaves the answer to Raft. Of two voters that ask each other at the
    /// same moment only one gets it, so that the vote is not split.
    pub(crate) fn grant(&self, ask: &VoteRequest) -> Option<VoteResponse> {
        let vote = self.vote_of_gone_leader()?;
        let last = self.replica.identity.log.last_id();
        let candidate = ask.vote.leader_id;
        let own_id = if self.replica.guard.lets_stand() { self.replica.id } else { NOBODY };
        // The longer log wins, and then the lower id.
        let is_preferred =
            (ask.last_log_id, Reverse(candidate.voted_for)) > (last, Reverse(own_id));
        if !is_preferred || candidate.term <= vote.leader_id.term {
            return None;
        }
        *self.yielded.lock() = Some(runtime::now());
        Some(VoteResponse::new(vote, last, true))
    }

    fn vote_of_gone_leader(&self) -> Option<Vote> {
        let vote = self.replica.raft.server_metrics().borrow_watched().vote;
        (vote.committed && self.replica.sees_gone(vote.leader_id.voted_for)).then_some(vote)
    }

    fn may_stand(&self) -> bool {
        let yields = self.yielded.lock().is_some_and(|at| runtime::since(at) < self.patience());
        !yields && self.replica.is_voter(self.replica.id) && self.replica.guard.lets_stand()
    }

    /// The longest round trip that the timing allows.
    fn patience(&self) -> Duration {
        Duration::from_millis(self.replica.timing.heartbeat_ms)
    }

    async fn wins_pre_vote(&self, vote: Vote) -> bool {
        let us = self.replica.id;
        let LeaderId { term, voted_for: leader } = vote.leader_id;
        let next = Vote { leader_id: LeaderId { term: term + 1, voted_for: us }, committed: false };
        let request = VoteRequest::new(next, self.replica.identity.log.last_id());
        let members = self.replica.members();
        let mut answers = FuturesUnordered::new();
        for (id, member) in members.nodes() {
            let is_other_voter = *id != us && *id != leader && self.replica.is_voter(*id);
            // A refused connection wakes `run`, which would ask again without a pause. The monitor
            // keeps dialling such a voter, and notes when it is back.
            let is_refusing = self.replica.identity.pools.is_refusing(*id);
            if is_other_voter && !is_refusing {
                answers.push(self.ask(*id, member, &request));
            }
        }
        let mut granted = vec![us];
        while let Some(granter) = answers.next().await {
            granted.extend(granter);
            if self.replica.quorum().is_met_by(|id| granted.contains(&id)) {
                return true;
            }
        }
        false
    }

    /// Returns the voter's id if it grants the pre-vote.
    async fn ask(&self, id: u64, member: &Member, request: &VoteRequest) -> Option<u64> {
        let mut client = PeerClient::new(self.replica.identity.clone(), id, member);
        let reply = client.call(codec::encode_vote_request(request, true), self.patience()).await;
        client.release();
        matches!(reply, Ok(Reply::Vote(response)) if response.vote_granted).then_some(id)
    }
}
