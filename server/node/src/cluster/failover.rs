//! Starts an election as soon as the leader is gone, without waiting for Raft's timeouts.
//!
//! A voter that sees that the leader is gone ([`Replica::sees_gone`]) asks the other voters for
//! pre-votes. Raft would refuse these while the leader's lease runs, but a voter that also sees the
//! leader gone grants them here. The election starts only with a quorum of pre-votes, and is then
//! an ordinary one: Raft decides it, and `vote_guard` still limits the votes of a node that may
//! have lost log entries. A pre-vote changes nothing in Raft, so a single voter that is mistaken
//! cannot disturb a healthy leader.
//!
//! A *pre-vote* asks a voter whether it would vote for the candidate, without starting a new term.
//! The leader's *lease* is the time after its last heartbeat in which Raft lets no follower vote
//! for another node.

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

/// How often a voter checks whether the leader has fallen silent. A refused connection wakes the
/// check at once, but silence causes no event, and so needs polling.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How often a voter checks for a silent leader under the Raft profile `lan`, which replaces such a
/// leader after about half a second.
const LOOK_EVERY_IF_QUICK: Duration = Duration::from_millis(25);

pub(crate) struct Failover {
    replica: Arc<Replica>,
    /// When this node last granted a pre-vote. For one heartbeat interval after that, it does not
    /// stand itself, so as not to split the vote.
    yielded: Mutex<Option<Instant>>,
}

impl Failover {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, yielded: Mutex::default() }
    }

    /// Watches the leader, and starts an election when a quorum agrees that the leader is gone.
    /// Runs until the future is dropped.
    pub(crate) async fn run(&self) {
        let is_quick = self.replica.timing.fails_over_quickly();
        let look_every = if is_quick { LOOK_EVERY_IF_QUICK } else { LOOK_EVERY };
        loop {
            let refused = self.replica.identity.pools.refused.notified();
            runtime::timeout_at(runtime::now() + look_every, refused).await;
            let Some(vote) = self.vote_of_gone_leader().filter(|_| self.may_stand()) else {
                continue;
            };
            let has_quorum = self.wins_pre_vote(vote).await;
            if has_quorum && self.vote_of_gone_leader() == Some(vote) && self.may_stand() {
                tracing::info!(
                    leader = vote.leader_id.voted_for,
                    "a quorum has lost contact with the leader"
                );
                // The node transfers the leadership to itself in the old leader's name, because
                // that is openraft's only election in which voters ignore the leader's lease. Raft
                // ignores the request if its vote has changed meanwhile.
                let to_itself = TransferRequest::new(vote, self.replica.id, None);
                let _ = self.replica.raft.handle_transfer_leader(to_itself).await;
            }
        }
    }

    /// Grants a pre-vote if this node also sees that the leader is gone. `None` leaves the answer
    /// to Raft.
    ///
    /// The candidate must be a better one than this node. So if two voters ask each other at the
    /// same moment, only one of them gets the pre-vote, and the vote is not split.
    pub(crate) fn grant(&self, ask: &VoteRequest) -> Option<VoteResponse> {
        let vote = self.vote_of_gone_leader()?;
        let last = self.replica.identity.log.last_id();
        let candidate = ask.vote.leader_id;
        let own_id = if self.replica.guard.lets_stand() { self.replica.id } else { NOBODY };
        // The candidate with the longer log is preferred, and with equal logs the one with the
        // lower id. A node that may not stand compares as `NOBODY`, which loses every tie.
        let is_preferred =
            (ask.last_log_id, Reverse(candidate.voted_for)) > (last, Reverse(own_id));
        if !is_preferred || candidate.term <= vote.leader_id.term {
            return None;
        }
        debug_assert!(
            ask.last_log_id >= last,
            "Raft's election restriction: no pre-vote goes to a log that is behind this node's"
        );
        *self.yielded.lock() = Some(runtime::now());
        Some(VoteResponse::new(vote, last, true))
    }

    /// This node's Raft vote, if it names an elected leader (`committed`) that now seems to be
    /// gone.
    fn vote_of_gone_leader(&self) -> Option<Vote> {
        let vote = self.replica.raft.server_metrics().borrow_watched().vote;
        (vote.committed && self.replica.sees_gone(vote.leader_id.voted_for)).then_some(vote)
    }

    fn may_stand(&self) -> bool {
        let yields = self.yielded.lock().is_some_and(|at| runtime::since(at) < self.timeout());
        !yields && self.replica.is_voter(self.replica.id) && self.replica.guard.lets_stand()
    }

    /// How long to wait for a pre-vote: one heartbeat interval, which is the longest round trip
    /// that the timing allows.
    fn timeout(&self) -> Duration {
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
            // A voter that refuses connections is skipped. Dialling it would fail at once and wake
            // `run`, which would ask again in a busy loop. The monitor keeps dialling that voter,
            // and notices when it is back.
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
        let reply = client.call(codec::encode_vote_request(request, true), self.timeout()).await;
        client.release();
        matches!(reply, Ok(Reply::Vote(response)) if response.vote_granted).then_some(id)
    }
}
