//! Membership: bootstrap a cluster, add a learner, promote it, move or remove a member.
//!
//! Each change is one log entry that adds or removes at most one voter. So every quorum before the
//! change overlaps every quorum after it, and two leaders cannot be elected in one term. A leader's
//! crash also leaves nothing half done. A change is conditional: the membership that it was decided
//! on must be committed and still current.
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

/// The most members that a cluster may have, learners included. There is a limit because every
/// member polls every other, and the leader replicates to all.
pub(crate) const MEMBERS_MAX: usize = 31;
/// The most attempts to append a membership change while Raft refuses it for a passing reason (see
/// `is_transient`).
const TRIES: u32 = 200;
const AGAIN: Duration = Duration::from_millis(10);

/// Changes the membership, one change at a time.
pub(crate) struct Reconfigurer {
    pub(crate) replica: Arc<Replica>,
    pub(crate) survey: Arc<Survey>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) confirmer: Confirmer,
    pub(crate) history: History,
    /// A description of the membership change in progress, if any. A second change is refused with
    /// this text.
    pub(crate) current: Mutex<Option<String>>,
}

/// Marks a membership change as in progress. Dropping this guard lets the next change begin.
struct ChangeGuard(Arc<Reconfigurer>);

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        *self.0.current.lock() = None;
    }
}

/// The committed membership from which a change is computed. The change is written only if this is
/// still the current membership.
struct Base {
    stored: Arc<StoredMembership>,
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, Member>,
}

impl Base {
    fn member(&self, id: u64) -> Result<&Member, MembershipError> {
        self.nodes.get(&id).ok_or(MembershipError::NoSuchNode { id })
    }

    /// Whether each of `nodes` that is a member already has the incarnation (the random id of its
    /// data directory) that is stored for it.
    ///
    /// Otherwise a node with another data directory would take the place of a member, without the
    /// votes and entries that the member has acknowledged.
    fn keeps_incarnations(&self, nodes: &BTreeMap<u64, Member>) -> bool {
        nodes.iter().all(|(id, next)| {
            self.nodes.get(id).is_none_or(|known| known.incarnation == next.incarnation)
        })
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

    /// Runs the membership change `run`, unless another one is in progress. `what` describes the
    /// change for the log and for errors.
    ///
    /// The change runs in a task of its own, and goes on if the caller hangs up or times out.
    /// Otherwise the next change could begin while this one's entry may still be committed.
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

    /// The current membership. Fails if it is not committed yet, because a change may build only on
    /// a committed one.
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
        debug_assert!(
            base.voters.symmetric_difference(&voters).count() <= 1,
            "a membership change adds or removes at most one voter"
        );
        debug_assert!(
            voters.difference(&base.voters).all(|id| base.nodes.contains_key(id)),
            "only a learner becomes a voter"
        );
        debug_assert!(base.keeps_incarnations(&nodes), "a member keeps its incarnation");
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

    /// Fails unless a majority of `voters`, the voters after the change, is reachable and healthy.
    /// On success, returns those that are not.
    ///
    /// A cluster without such a majority could commit nothing, not even the change that would undo
    /// this one.
    async fn check_quorum(&self, voters: &BTreeSet<u64>) -> Result<Vec<u64>, MembershipError> {
        let round = self.survey.round().await;
        let own = self.replica.id;
        // With `false`, a voter that has not caught up yet counts as healthy, because it will catch
        // up without help.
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

/// Whether Raft has refused a membership change for a reason that passes by itself, so that a retry
/// may succeed.
///
/// Either a slow quorum has let the leader lease expire, or a new leader has not yet committed an
/// entry of its own term.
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
