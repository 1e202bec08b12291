//! Tells a failover from a cold start, after which the nodes may run on old copies of their data.
//!
//! A process cannot know what its directory once held, but it forgets nothing while it runs. So:
//!
//! - **W1** A process is a *witness* from when it has all that a serving leader had committed, until
//!   a leader cuts off or replaces its log. A node is not ready before it is one.
//! - **W2** A voter tells a candidate whether it is a witness. It vouches for the candidate if it has
//!   entered that term, and the candidate's log holds all of its own.
//! - **W3** An election is a cold start if those who do not vouch for the winner are a quorum. They
//!   could have committed entries that nobody remembers.
//! - **W4** A leader sends nothing to a voter's process that is newer than its election, until a quorum
//!   of the others has acknowledged it. Otherwise a deposed leader that was frozen would go on with
//!   followers who have forgotten its successor, and no election would decide W3. If it has
//!   no quorum without that process, it stands again at once.

mod campaign;

use crate::cluster::staleness::Contact;
use crate::quorum::Quorum;
use crate::runtime;
use crate::storage::log::LogStore;
use crate::types::{LeaderId, VoteResponse};
use campaign::{Ballot, Campaign, Winner};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Witnesses {
    id: u64,
    log: LogStore,
    contact: Arc<Contact>,
    /// [`LogStore::rewrites`] when this process last became a witness.
    witness_as_of: Mutex<Option<u64>>,
    campaign: watch::Sender<Campaign>,
}

/// What a voter has answered.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) response: VoteResponse,
    pub(crate) process: u64,
    pub(crate) is_witness: bool,
}

/// Taken before a process learns what is committed, because its log may change meanwhile.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogVersion(u64);

impl Witnesses {
    pub(crate) fn new(id: u64, log: LogStore, contact: Arc<Contact>) -> Self {
        Self { id, log, contact, witness_as_of: Mutex::default(), campaign: Default::default() }
    }

    pub(crate) fn is_witness(&self) -> bool {
        *self.witness_as_of.lock() == Some(self.log.rewrites())
    }

    pub(crate) fn log_version(&self) -> LogVersion {
        LogVersion(self.log.rewrites())
    }

    /// Notes that this version of the log has all that a serving leader had committed (W1).
    pub(crate) fn become_witness(&self, as_of: LogVersion) {
        *self.witness_as_of.lock() = Some(as_of.0);
    }

    /// Call it before the request is sent.
    pub(crate) fn note_asked(&self, term: u64, voter: u64) {
        self.campaign.send_modify(|campaign| {
            if term > campaign.term {
                *campaign = Campaign { term, began: Some(runtime::now()), ..Campaign::default() };
            }
            if term == campaign.term {
                campaign.awaited.insert(voter);
            }
        });
    }

    /// Call it before Raft counts the vote. `None` is a call that has failed.
    pub(crate) fn note_answer(&self, term: u64, voter: u64, answer: Option<&Answer>) {
        let ours = LeaderId { term, voted_for: self.id };
        self.campaign.send_modify(|campaign| {
            if term != campaign.term {
                return;
            }
            campaign.awaited.remove(&voter);
            // A voter refuses if the first append has overtaken the request, but it follows.
            if let Some(answer) = answer.filter(|it| it.response.vote.leader_id == ours) {
                let Answer { process, is_witness, .. } = *answer;
                let last = answer.response.last_log_id;
                campaign.ballots.insert(voter, Ballot { process, is_witness, last });
            }
        });
    }

    /// Whether the winner of `term` has had a cold start (W3). Raft stops counting at the first quorum,
    /// so this waits for the other answers while they could change the result.
    pub(crate) async fn is_cold_start(&self, term: u64, quorum: &Quorum, within: Duration) -> bool {
        let is_cold = |campaign: &Campaign| {
            let winner = Winner { id: self.id, term, is_witness: self.is_witness() };
            campaign.is_cold(winner, quorum, |last| self.log.holds(last))
        };
        let mut campaign = self.campaign.subscribe();
        let decided = async {
            let _ = campaign.wait_for(|it| it.awaited.is_empty() || !is_cold(it)).await;
        };
        runtime::timeout_at(runtime::now() + within, decided).await;
        is_cold(&self.campaign.borrow())
    }

    /// How long ago this node first asked for a vote in this term; zero if it had nobody to ask.
    pub(crate) fn campaigned_for(&self, term: u64) -> Duration {
        let campaign = self.campaign.borrow();
        match campaign.began {
            Some(began) if campaign.term == term => runtime::since(began),
            _ => Duration::ZERO,
        }
    }

    /// Whether this leader may send to a process that has been running at least `since` then (W4).
    pub(crate) fn admits(&self, voter: u64, process: u64, since: Instant) -> bool {
        self.campaign.borrow().admits(voter, process, since, self.contact.last_quorum_acked())
    }
}
