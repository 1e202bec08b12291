//! Decides which principals (authenticated names) belong to a scope (a set of resources).
//!
//! An operator with a scope may see a lease only if the lease's locks are in that scope. But a
//! lease without locks has no resource to check, so its principal decides instead. A principal's
//! scopes are known from the stored credentials, and from the callers that have opened leases at
//! this node.

use crate::Access;
use crate::caller::Identity;
use leasehold_core::{Principal, Scope};
use std::collections::{BTreeSet, HashSet};

/// The principals that have opened leases at this node, each with its scope at the time. They are
/// needed because not every principal is named by a stored credential: a *claim rule* is one
/// credential for many JWTs, and each of its callers gets its principal from its own JWT.
#[derive(Default)]
pub(crate) struct Openers {
    all: HashSet<(Principal, Scope)>,
    /// The size of `all` after the last removal of principals without a lease. The next removal
    /// comes when the size has doubled, which keeps the cost per lease constant on average.
    kept: usize,
}

impl Access {
    /// Records the scope of a caller that has opened a lease, for [`Access::principals_within`].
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

    /// The principals whose known scopes all lie within `scope`. A principal that also has a scope
    /// beyond it is left out, because its leases may belong to another team.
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

    /// Whether the caller may be shown an audit record merely because it bears the caller's
    /// principal.
    ///
    /// It may not if somebody else can act under that name on resources that the caller may not
    /// read. That is so for a built-in name such as `admin` (see `is_reserved`), and if another
    /// credential has the same principal and a scope beyond the caller's read scope.
    pub fn has_own_name(&self, caller: &Identity) -> bool {
        let credentials = self.credentials();
        let is_shared = credentials.by_id.values().any(|(_, other)| {
            other.principal == caller.principal && !caller.read_scope.includes(&other.scope)
        });
        !is_shared && !is_reserved(&caller.principal)
    }
}

/// Whether the principal is that of the first admin, of anonymous callers or of the service itself.
/// These act on all resources without a stored credential, so they belong to no scope, even if an
/// older stored credential has the same name.
fn is_reserved(principal: &Principal) -> bool {
    principal.as_str() == "admin" || principal.is_anonymous() || *principal == Principal::service()
}
