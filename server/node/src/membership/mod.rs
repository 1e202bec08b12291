//! Membership: bootstrap a cluster, add a learner, promote it, move or remove a member.
//!
//! Each change is one log entry that moves at most one voter. So the quorums before and after it
//! overlap, and a leader's crash leaves nothing half done. A change is conditional: the membership
//! that it was decided on must be committed and still current.
//!
//! Source: single-server changes, Ongaro's dissertation (2014), section 4.1, with the rule that a
//! leader first commits an entry of its own term.
//!
//! A new voter must have caught up, and a quorum of reachable voters must remain after each change.

mod add;
pub(crate) mod bootstrap;
mod moved;
mod promote;
mod refusal;
pub(crate) mod relocation;
mod remove;
pub(crate) mod rivals;
mod upkeep;

pub(crate) use add::greet;
pub use refusal::MembershipError;
pub(crate) use upkeep::{OwnMembership, Upkeep, stranger};

use crate::answer::ANSWER_WITHIN;
use crate::cluster::confirm::Confirmer;
use crate::cluster::replica::Replica;
use crate::cluster::status::{Survey, Surveyed};
use crate::leader::batcher::Batcher;
use crate::quorum::majority_of;
use crate::runtime;
use crate::storage::history::History;
use crate::types::{Member, Membership, Payload, StoredMembership, TypeConfig};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::raft::Precondition;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Bounded because every member polls every other, and the leader replicates to all.
pub(crate) const MEMBERS_MAX: usize = 31;
/// The most attempts while Raft reports an expired leader lease.
const TRIES: u32 = 200;
const AGAIN: Duration = Duration::from_millis(10);

/// Changes the membership, one change at a time.
pub(crate) struct Reconfigurer {
    pub(crate) replica: Arc<Replica>,
    pub(crate) survey: Arc<Survey>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) confirmer: Confirmer,
    pub(crate) history: History,
    /// Describes the change in progress.
    pub(crate) current: Mutex<Option<String>>,
}

/// Held by the change in progress.
struct ChangeGuard(Arc<Reconfigurer>);

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        *self.0.current.lock() = None;
    }
}

/// The membership that a change is decided on.
struct Base {
    stored: Arc<StoredMembership>,
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, Member>,
}

impl Base {
    fn member(&self, id: u64) -> Result<&Member, MembershipError> {
        self.nodes.get(&id).ok_or(MembershipError::NoSuchNode { id })
    }
}

impl Reconfigurer {
    fn begin(self: &Arc<Self>, change: String) -> Result<ChangeGuard, MembershipError> {
        let mut current = self.current.lock();
        if let Some(change) = &*current {
            return Err(MembershipError::InProgress { change: change.clone() });
        }
        *current = Some(change);
        Ok(ChangeGuard(self.clone()))
    }

    fn not_leading(&self) -> MembershipError {
        MembershipError::NotLeading { leader: self.replica.leader() }
    }

    /// Runs a change to its end even if the caller leaves: the next change must wait for it.
    pub(crate) async fn change(
        self: &Arc<Self>,
        what: String,
        run: impl Future<Output = Result<(), MembershipError>> + Send + 'static,
    ) -> Result<(), MembershipError> {
        if self.replica.check_leading().is_err() {
            return Err(self.not_leading());
        }
        if self.replica.identity.member().peer.is_empty() {
            return Err(MembershipError::Alone);
        }
        let guard = self.begin(what.clone())?;
        let (sender, receiver) = oneshot::channel();
        runtime::spawn(async move {
            let result = run.await;
            drop(guard);
            match &result {
                Ok(()) => tracing::info!(change = what, "members changed"),
                Err(why) => tracing::warn!(change = what, %why, "the membership change failed"),
            }
            let _ = sender.send(result);
        });
        let result = runtime::timeout_at(runtime::now() + ANSWER_WITHIN, receiver).await;
        result.and_then(Result::ok).unwrap_or(Err(MembershipError::OutcomeUnknown))
    }

    /// The current membership, if it is committed.
    fn base(&self) -> Result<Base, MembershipError> {
        let metrics = self.replica.raft.server_metrics().borrow_watched().clone();
        let stored = metrics.membership_config;
        if stored.log_id() != metrics.committed_membership_config.log_id() {
            let change = "an earlier change that is not committed yet".to_owned();
            return Err(MembershipError::InProgress { change });
        }
        let voters = stored.voter_ids().collect();
        let nodes = stored.nodes().map(|(id, member)| (*id, member.clone())).collect();
        Ok(Base { stored, voters, nodes })
    }

    /// Commits a new membership, provided that `base` is still current.
    async fn replace(
        &self,
        base: &Base,
        voters: BTreeSet<u64>,
        nodes: BTreeMap<u64, Member>,
    ) -> Result<(), MembershipError> {
        let refused = |cause: String| MembershipError::Refused { cause };
        let next = Membership::new(vec![voters], nodes).map_err(|e| refused(e.to_string()))?;
        let last_membership_log_id = *base.stored.log_id();
        for _ in 0..TRIES {
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
            let raft = &self.replica.raft;
            match raft.append_membership(next.clone(), Payload::Blank, [unchanged]).await {
                Ok(_) => return Ok(()),
                Err(error) if is_transient(&error) => runtime::sleep(AGAIN).await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(self.not_leading())
    }

    /// Requires a reachable quorum of `voters`; without one the change could never be undone.
    /// Returns the voters that are unreachable or unhealthy.
    async fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<Vec<u64>, MembershipError> {
        let round = self.survey.round().await;
        let own = self.replica.id;
        // A voter that has yet to catch up does so by itself.
        let is_healthy =
            |one: &Surveyed| one.report().is_some_and(|it| it.unhealthy(false).is_none());
        let answers = |id: &u64| *id == own || round.get(id).is_some_and(is_healthy);
        let silent: Vec<u64> = voters.iter().copied().filter(|id| !answers(id)).collect();
        let needed = majority_of(voters.len());
        if voters.len() - silent.len() < needed {
            return Err(MembershipError::QuorumAtRisk { voters: voters.len(), needed, silent });
        }
        Ok(silent)
    }
}

/// A slow quorum lets the leader lease expire, and a new leader must first commit an entry of its
/// own term. Both pass.
fn is_transient(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> bool {
    use openraft::errors::ChangeMembershipError::UncommittedLeaderLog;
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            forward.reason == ForwardReason::LeaseExpired
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(UncommittedLeaderLog(_))) => {
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
