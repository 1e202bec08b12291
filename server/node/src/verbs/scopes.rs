//! The look-ups that access control needs for requests which name no resource.
//!
//! A credential's *scope* is the set of resources that it may use. A keep-alive names only a lease,
//! and a cancellation only a request id. So the node must tell which resources are behind them.

use crate::node::Node;
use leasehold_core::row::Got;
use leasehold_core::{LeaseId, Owner, Principal, RequestId, ResourceName, Scope, Token};

/// A lease with fewer grants than this is scanned anew at each check, which takes microseconds. For
/// a larger lease, the result is cached.
const LARGE_LEASE: usize = 64;
/// The most cached checks of large leases. A full cache is cleared, which costs one more scan of
/// each lease.
const CHECKED_MAX: usize = 32_768;

impl Node {
    /// Whether `principal` has a lease. This is always false for the anonymous principal, whose
    /// usage is not counted.
    #[must_use]
    pub fn has_leases(&self, principal: &Principal) -> bool {
        self.table().used_by_principal(principal).leases > 0
    }

    /// Whether a lease has a grant or a waiter outside of `scope`. This is false if the lease is
    /// unknown, or belongs neither to `principal` nor to an anonymous client.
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
        // Every renewal of the lease is checked, so do not scan all its grants each time. Tokens
        // only rise, so the grants up to the last token at the previous check are known to be
        // within the scope.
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
