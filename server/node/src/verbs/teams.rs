//! The quotas of teams.

use crate::answer::{Failure, OverQuota};
use crate::node::Node;
use crate::runtime;
use crate::team::Team;
use leasehold_core::Principal;
use std::time::Duration;

impl Node {
    /// Says which team each principal of a credential is in, so that a new leader counts its locks.
    pub fn assign_teams(&self, named: Vec<(Principal, Team)>) {
        self.inner.leader.quota.teams.assign(named);
    }

    /// Counts a refusal at a team's quota.
    #[must_use]
    pub fn refuse_team(&self, over: OverQuota) -> Failure {
        self.inner.metrics.count_refusal("team");
        *self.inner.leader.over_quota.lock() = Some((over.clone(), runtime::now()));
        Failure::TeamFull(Box::new(over))
    }

    /// The last such refusal, and its age.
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
