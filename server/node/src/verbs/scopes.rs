//! What a check of a scope needs to know about leases and requests.

use crate::node::Node;
use leasehold_core::row::Got;
use leasehold_core::{LeaseId, Owner, Principal, RequestId, ResourceName, Scope, Token};

/// A lease with fewer grants is checked anew each time, which takes microseconds.
const LARGE_LEASE: usize = 64;
/// Checks of large leases that are remembered. Forgetting them costs one more scan of each.
const CHECKED_MAX: usize = 32_768;

impl Node {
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
