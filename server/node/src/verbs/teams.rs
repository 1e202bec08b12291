//! What the higher layers need for the quotas of teams. A *team* is all callers whose credentials
//! have the same scope, and each team may use only a part of every limit.
//!
//! This crate knows nothing of credentials, so access control tells it the teams. The refusals at
//! all quotas are recorded here, including the quotas that the HTTP layer enforces, such as the one
//! on connections.

use crate::answer::{Failure, OverQuota};
use crate::node::Node;
use crate::runtime;
use crate::team::Team;
use leasehold_core::Principal;
use std::time::Duration;

impl Node {
    /// Sets the team of each principal that a credential names. A new leader needs this to count
    /// the locks that it inherits for their teams.
    pub fn assign_teams(&self, named: Vec<(Principal, Team)>) {
        self.inner.leader.quota.teams.assign(named);
    }

    /// Records a refusal at a team's quota, and returns the failure for the client.
    #[must_use]
    pub fn refuse_team(&self, over: OverQuota) -> Failure {
        self.inner.metrics.count_refusal("team");
        *self.inner.leader.over_quota.lock() = Some((over.clone(), runtime::now()));
        Failure::TeamFull(Box::new(over))
    }

    /// The last refusal at a team's quota, and how long ago it was.
    #[must_use]
    pub fn last_over_quota(&self) -> Option<(OverQuota, Duration)> {
        let (over, at) = self.inner.leader.over_quota.lock().clone()?;
        Some((over, runtime::since(at)))
    }

    /// How many records the audit keeps.
    #[must_use]
    pub fn audit_max(&self) -> u64 {
        self.inner.leader.audit_max
    }
}
