//! Which principals belong to a scope. A lease without a grant has no resource, so only its principal
//! tells who may see it.

use crate::Access;
use crate::caller::Identity;
use leasehold_core::{Principal, Scope};
use std::collections::{BTreeSet, HashSet};

/// Who has opened leases at this node, and with which scope. No credential may name them.
#[derive(Default)]
pub(crate) struct Openers {
    all: HashSet<(Principal, Scope)>,
    /// How many were left when those without a lease were last dropped.
    kept: usize,
}

impl Access {
    /// Remembers the scope of a caller that has opened a lease: an empty lease does not show it.
    pub fn note_lease(&self, caller: &Identity) {
        if caller.principal.is_anonymous() {
            return;
        }
        let mut openers = self.openers.lock();
        openers.all.insert((caller.principal.clone(), caller.scope.clone()));
        if openers.all.len() > 2 * openers.kept {
            openers.all.retain(|(principal, _)| self.node.has_leases(principal));
            openers.kept = openers.all.len();
        }
    }

    /// The principals that are known with a scope within `scope`, and with no other.
    pub fn principals_within(&self, scope: &Scope) -> BTreeSet<Principal> {
        let credentials = self.credentials();
        let openers = self.openers.lock();
        let named = credentials.by_id.values().map(|(_, it)| (&it.principal, &it.scope));
        let seen = openers.all.iter().map(|opener| (&opener.0, &opener.1));
        let mut within = BTreeSet::new();
        let mut beyond = BTreeSet::new();
        for (principal, own) in named.chain(seen) {
            let is_within = scope.includes(own) && !is_reserved(principal);
            let side = if is_within { &mut within } else { &mut beyond };
            side.insert(principal.clone());
        }
        &within - &beyond
    }

    /// Whether all who are known by the caller's principal keep to what the caller may read.
    pub fn has_own_name(&self, caller: &Identity) -> bool {
        let credentials = self.credentials();
        let is_shared = credentials.by_id.values().any(|(_, other)| {
            other.principal == caller.principal && !caller.read_scope.includes(&other.scope)
        });
        !is_shared && !is_reserved(&caller.principal)
    }
}

/// These act on all resources without a stored credential. An older credential may have their name.
fn is_reserved(principal: &Principal) -> bool {
    principal.as_str() == "admin" || principal.is_anonymous() || *principal == Principal::service()
}
