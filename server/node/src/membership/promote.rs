//! Promotes a learner, which only receives the log, to a voter. The learner must have caught up,
//! and a quorum of the new voters must be reachable, or the change could stall all commits.

use super::{MembershipError, Reconfigurer};
use crate::leader::propose::Class;
use leasehold_core::Command;
use openraft::async_runtime::WatchReceiver as _;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most log entries that a learner may be behind and still be promoted.
///
/// The limit is not zero, because under load some entries are always in flight. This many arrive
/// within one election timeout.
const BEHIND_MAX: u64 = 500;

impl Reconfigurer {
    pub(crate) async fn promote(self: Arc<Self>, id: u64) -> Result<(), MembershipError> {
        let base = self.base()?;
        if !base.nodes.contains_key(&id) && self.was_removed(id).await? {
            return Err(MembershipError::Removed { id });
        }
        base.member(id)?;
        if base.voters.contains(&id) {
            return Ok(());
        }
        self.check_caught_up(id)?;
        let mut voters = base.voters.clone();
        voters.insert(id);
        // `check_quorum` returns the voters that are unreachable or unhealthy.
        if self.check_quorum(&voters).await?.contains(&id) {
            return Err(MembershipError::NotHeardOf { id });
        }
        self.raise_ttl_min(&voters).await?;
        self.replace(&base, voters, base.nodes.clone()).await
    }

    fn check_caught_up(&self, id: u64) -> Result<(), MembershipError> {
        let metrics = self.replica.raft.metrics().borrow_watched().clone();
        let followed = metrics.replication.and_then(|followed| followed.get(&id).copied());
        let Some(Some(matched)) = followed else {
            return Err(MembershipError::NotHeardOf { id });
        };
        let entries = metrics.last_log_index.unwrap_or(0).saturating_sub(matched.index);
        if entries > BEHIND_MAX {
            return Err(MembershipError::Behind { id, entries });
        }
        Ok(())
    }

    /// Raises the minimum TTL to what a cluster of several voters needs, if it is lower.
    ///
    /// A single node allows shorter TTLs, because it has no failover for a lease to outlast. So
    /// this must be committed before a second voter joins.
    async fn raise_ttl_min(&self, voters: &BTreeSet<u64>) -> Result<(), MembershipError> {
        // `SetLimits` replaces all limits, so keep other changes out until it is committed.
        let _turn = self.replica.limits_turn.lock().await;
        let limits = self.replica.shared.table.read().limits().clone();
        let raised = self.replica.timing.raised(&limits).filter(|_| voters.len() > 1);
        let Some(raised) = raised else { return Ok(()) };
        let least = raised.ttl_min_ms;
        let command = Command::SetLimits(Box::new(raised));
        match self.batcher.commit(Class::Release, command, None).await {
            Ok(_) => {
                tracing::info!(
                    ttl_min_ms = least,
                    "the minimum TTL was raised to that of a multi-node cluster"
                );
                Ok(())
            }
            Err(failure) => Err(MembershipError::Refused {
                cause: format!("the minimum TTL could not be raised to {least} ms: {failure:?}"),
            }),
        }
    }
}
