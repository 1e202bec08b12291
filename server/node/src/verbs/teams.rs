//! What keeps teams apart: their quotas, and the scopes of leases.

use crate::answer::{Failure, OverQuota};
use crate::node::Node;
use crate::runtime;
use crate::team::Team;
use leasehold_core::row::Got;
use leasehold_core::{LeaseId, Owner, Principal, RequestId, ResourceName, Scope, Token};
use std::time::Duration;

/// A lease with fewer grants is checked anew each time, which takes microseconds.
const LARGE_LEASE: usize = 64;
/// Checks of large leases that are remembered. Forgetting them costs one more scan of each.
const CHECKED_MAX: usize = 32_768;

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

    /// Whether a principal other than the anonymous one has a lease.
    #[must_use]
    pub fn has_leases(&self, principal: &Principal) -> bool {
        self.table().used_by_principal(principal).leases > 0
    }

    /// Whether a lease that `principal` can act for has something outside of `scope`.
    #[must_use]
    pub fn is_lease_beyond(&self, lease: LeaseId, principal: &Principal, scope: &Scope) -> bool {
        let table = self.table();
        let Some(view) = table.lease_view(lease, 0) else { return false };
        if view.owner.principal != *principal && !view.owner.principal.is_anonymous() {
            return false;
        }
        if view.grants_total < LARGE_LEASE {
            return table.is_lease_beyond(lease, scope, Token(0));
        }
        // Every renewal asks. Tokens rise, so only the grants since the last check can be beyond.
        let key = (lease, scope.clone());
        let mut checked = self.inner.leader.checked_leases.lock();
        if table.is_lease_beyond(lease, scope, checked.get(&key).copied().unwrap_or(Token(0))) {
            return true;
        }
        if checked.len() >= CHECKED_MAX {
            checked.clear();
        }
        checked.insert(key, table.last_token());
        false
    }

    /// The resource that a live request holds or waits for.
    #[must_use]
    pub fn resource_of_request(&self, owner: &Owner, id: &RequestId) -> Option<ResourceName> {
        let table = self.table();
        match table.request(owner, id)? {
            Got::Grant(token) => table.grant(token).map(|grant| grant.resource.clone()),
            Got::Ticket(id) => table.ticket(id).map(|ticket| ticket.resource.clone()),
        }
    }
}
