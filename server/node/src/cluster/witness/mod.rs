//! Tells a failover from a cold start, after which the nodes may be running on old copies of their
//! data.
//!
//! If a majority restarts on old disk snapshots, its leader would issue tokens that were already
//! issued. So after a cold start the leader makes the tokens jump far ahead
//! (`leader::prerequisites`). A process cannot know what its directory once held, but it forgets
//! nothing while it runs. An election is therefore a mere failover if enough voters have kept
//! running:
//!
//! - **W1** A process becomes a *witness* once it has every entry that a serving leader had
//!   committed. It stops being a witness when a leader truncates its log or replaces the log with a
//!   snapshot. A node is not ready until it has become a witness.
//! - **W2** In its answer to a vote request, a voter says whether it is a witness. A witness
//!   *vouches* for the candidate if it has voted for or follows the candidate in that term, and the
//!   candidate's log has all of the witness's entries.
//! - **W3** An election is a cold start if the voters that do not vouch for the winner are a
//!   quorum. Those voters could have committed entries among themselves, and then forgotten them.
//! - **W4** A leader sends no entries or heartbeats to a voter's process that it first met after
//!   its election began, unless that process voted for it. The leader first waits until a quorum of
//!   the other voters has acknowledged a later message. Otherwise this could happen: the leader
//!   freezes, a successor issues tokens, and the followers restart on copies from before the
//!   successor. The old leader wakes up and carries on with them, without any election that could
//!   detect the cold start. If the leader has no quorum without the new process, it stands for
//!   election again at once.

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

/// Tracks whether this process is a witness, and which voters have vouched for it in its last
/// election.
#[derive(Debug)]
pub(crate) struct Witnesses {
    id: u64,
    log: LogStore,
    contact: Arc<Contact>,
    /// The value of [`LogStore::rewrites`] when this process last became a witness. A later
    /// truncation of the log raises that counter, and so ends the status of a witness (W1).
    witness_as_of: Mutex<Option<u64>>,
    campaign: watch::Sender<Campaign>,
}

/// A voter's answer to a vote request, with the process that gave it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) response: VoteResponse,
    pub(crate) process: u64,
    pub(crate) is_witness: bool,
}

/// How often the log had been truncated or replaced at some moment.
///
/// A process takes this value before it asks what is committed, and passes it to
/// [`Witnesses::become_witness`] afterwards. If the log was truncated in between, the value is
/// outdated, and the process does not count as a witness.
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

    /// Records that the log, in the version `as_of`, has every entry that a serving leader had
    /// committed (W1).
    pub(crate) fn become_witness(&self, as_of: LogVersion) {
        *self.witness_as_of.lock() = Some(as_of.0);
    }

    /// Records that this node asks `voter` for its vote in `term`.
    ///
    /// Call this before the request is sent: the first call of a term marks when the election
    /// began, and W4 trusts the processes that were known by then.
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

    /// Records the answer of `voter` to the vote request of `term`, or `None` if the call has
    /// failed.
    ///
    /// Call this before Raft counts the vote, so that the winner finds the answer when it checks
    /// for a cold start.
    pub(crate) fn note_answer(&self, term: u64, voter: u64, answer: Option<&Answer>) {
        let ours = LeaderId { term, voted_for: self.id };
        self.campaign.send_modify(|campaign| {
            if term != campaign.term {
                return;
            }
            campaign.awaited.remove(&voter);
            // This checks whom the voter has voted for, and not `vote_granted`. If the winner's
            // first append overtakes the vote request, the voter refuses the request, although it
            // follows this node and can vouch for it.
            if let Some(answer) = answer.filter(|it| it.response.vote.leader_id == ours) {
                let Answer { process, is_witness, .. } = *answer;
                let last = answer.response.last_log_id;
                campaign.ballots.insert(voter, Ballot { process, is_witness, last });
            }
        });
    }

    /// Whether the election of `term`, which this node has won, was a cold start (W3).
    ///
    /// Raft declares the winner at the first quorum of votes, but a slower voter may still vouch
    /// and so spare a token jump. While the election looks like a cold start and answers are
    /// outstanding, this therefore waits for up to `within`.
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

    /// Whether this leader may send entries and heartbeats to a process of `voter` (W4). `since` is
    /// when this node first met that process.
    pub(crate) fn admits(&self, voter: u64, process: u64, since: Instant) -> bool {
        self.campaign.borrow().admits(voter, process, since, self.contact.last_quorum_acked())
    }
}
