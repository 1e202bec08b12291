//! Finds the locks that have been held longest, for `/v1/health` and the warnings about stuck
//! holders.
//!
//! Only the leader measures the ages of grants. These reads use this node's own state, without a
//! quorum round. A lock that serves a leader election among clients is meant to be held for long,
//! so such *elections* are listed separately.

use crate::node::Node;
use crate::runtime;
use leasehold_core::{ClientId, ResourceName, Scope, Token};

/// The most grants that the search for the oldest looks at. It holds the table's lock, so it must
/// stay short.
const GRANTS_SEARCHED: usize = 20_000;

/// The oldest grant of a lock.
#[derive(Debug, Clone)]
pub struct OldestGrant {
    /// Its holder.
    pub client: ClientId,
    /// Its token.
    pub token: Token,
    /// Its age.
    pub held_ms: u64,
    /// The length of the lock's queue.
    pub waiters: u64,
    /// Whether a long hold is normal here: the holder has won an election, or the domain has the
    /// setting `long_waits`.
    pub is_long_by_design: bool,
}

/// The locks with the oldest grants, oldest first.
#[derive(Debug, Clone)]
pub struct LongestHeld {
    /// The ordinary locks, without elections.
    pub locks: Vec<ResourceName>,
    /// The elections that are older than the last of `locks`.
    pub elections: Vec<ResourceName>,
    /// False if the search has stopped at its limit, so that locks may be missing.
    pub is_complete: bool,
}

impl Node {
    /// The oldest grant of a lock. `None` if the lock is free, or if this node does not lead and so
    /// does not know the ages of grants.
    #[must_use]
    pub fn oldest_grant(&self, resource: &ResourceName) -> Option<OldestGrant> {
        let table = self.table();
        let grant = table.holders(resource).next()?;
        let age = self.hub().memory().ages.of_grant(grant)?;
        let domain = table.domain(resource.domain());
        let has_long_waits = domain.is_some_and(|settings| settings.limits.share.long_waits);
        Some(OldestGrant {
            client: grant.owner.client.clone(),
            token: grant.token,
            held_ms: runtime::ms(age),
            waiters: table.queue_len(resource) as u64,
            is_long_by_design: has_long_waits || grant.is_elected(),
        })
    }

    /// At most `limit` locks of a scope that have the oldest grants, and the elections among them.
    #[must_use]
    pub fn longest_held(&self, scope: &Scope, limit: usize) -> LongestHeld {
        let table = self.table();
        let mut locks = Vec::new();
        let mut elections = Vec::new();
        for grant in table.grants().take(GRANTS_SEARCHED) {
            if locks.len() == limit {
                break;
            }
            let list = if grant.is_elected() { &mut elections } else { &mut locks };
            let is_new = list.len() < limit && !list.contains(&grant.resource);
            if is_new && scope.covers(grant.resource.as_str()) {
                list.push(grant.resource.clone());
            }
        }
        let is_complete = locks.len() == limit || table.counts().grants <= GRANTS_SEARCHED;
        LongestHeld { locks, elections, is_complete }
    }
}
