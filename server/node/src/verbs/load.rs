//! The reads with which the evaluation of policies learns about a request, its lock and its client.
//!
//! They lie on the path of acquires and renewals, and must be cheap. So they use only this node's
//! own state, and do not have a quorum confirm that it is current.
//!
//! A *ticket* is a waiter's place in a queue. It is *called* when its turn has come, and the lock
//! is kept free for it while its policies are evaluated again. A *binding* applies a policy to a
//! set of locks.

use crate::answer::{Failure, Holder};
use crate::node::Node;
use leasehold_core::command::Acquire;
use leasehold_core::outcome::{Grant, GrantRecord};
use leasehold_core::row::{Got, Ticket};
use leasehold_core::{LeaseId, LockTable, Owner, ResourceName, Token};
use leasehold_util::group::Grouping;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;

const HOLDERS_SHOWN: usize = 4;

/// The load on a resource and on this node.
#[derive(Debug, Clone)]
pub struct Load {
    /// The waiters for the resource.
    pub queue_depth: usize,
    /// At most four of its holders, oldest first.
    pub holders: Vec<Holder>,
    /// The number of acquires and new leases that admission control counts as in flight.
    pub proposals: usize,
    /// Admission control's current limit on `proposals`.
    pub proposals_max: usize,
    /// The log entries that are not applied yet.
    pub raft_lag: u64,
}

/// Whether a lock has room for a request, at one moment.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Room {
    /// Whether the lock's holders leave room for the request. Called tickets count as holders, and
    /// other waiters are ignored.
    pub is_free: bool,
    /// The newest token at that moment. Each grant up to this token was then either live or in the
    /// history.
    pub last_token: Token,
}

impl Node {
    /// Whether the lock has room for this request.
    #[must_use]
    pub fn room_for(&self, request: &Acquire) -> Room {
        let table = self.table();
        let is_free = table.admits(&request.resource, request.mode, request.permits);
        Room { is_free, last_token: table.last_token() }
    }

    /// How many waiters are ahead of this ticket; 0 if its turn has come.
    #[must_use]
    pub fn waiters_before(&self, ticket: &Ticket) -> usize {
        if ticket.called {
            return 0;
        }
        self.table().position(ticket).unwrap_or(0).saturating_sub(1)
    }

    /// Whether the bindings that are enforced on a grant's lock may have changed since it was made.
    #[must_use]
    pub fn is_rebound_since(&self, grant: &Grant) -> bool {
        self.table().is_rebound_since(grant)
    }

    /// Whether the bindings that are enforced on a waiter's lock may have changed since the verdict
    /// with which it joined the queue.
    #[must_use]
    pub fn is_rebound_since_arrival(&self, ticket: &Ticket) -> bool {
        self.table().is_rebound_since_arrival(ticket)
    }

    /// The load that a request for `resource` meets.
    #[must_use]
    pub fn load(&self, resource: &ResourceName) -> Load {
        let table = self.table();
        let grants: Vec<_> = table.holders(resource).take(HOLDERS_SHOWN).cloned().collect();
        let queue_depth = table.queue_len(resource);
        drop(table);
        let (proposals, proposals_max) = self.batcher().in_flight_and_limit();
        let logged = self.inner.replica.raft.metrics().borrow_watched().last_log_index;
        let applied = self.inner.shared.applied().map_or(0, |id| id.index);
        Load {
            queue_depth,
            holders: grants.iter().map(|grant| self.holder(grant)).collect(),
            proposals,
            proposals_max,
            raft_lag: logged.unwrap_or(0).saturating_sub(applied),
        }
    }

    /// The numbers of a client's grants and waiters. An acquire that is still on its way through
    /// the log counts as a grant or as a waiter, whichever it is expected to become.
    #[must_use]
    pub fn client_load(&self, owner: &Owner) -> (u32, u32) {
        self.inner.leader.quota.held_and_queued(&self.table(), owner)
    }

    /// As [`Node::client_load`], for one `group` of the grouping `by`, such as the locks of one
    /// principal that a binding covers.
    #[must_use]
    pub fn group_load(&self, by: &Arc<dyn Grouping>, group: u64) -> (u32, u32) {
        self.inner.leader.quota.of_group(&self.table(), by, group)
    }

    /// A copy of the table, for a long read that must not hold its lock.
    #[must_use]
    pub fn copy_of_table(&self) -> LockTable {
        self.table().clone()
    }

    /// The current state of admission control; `None` unless this node leads.
    #[must_use]
    pub fn gate(&self) -> Option<leasehold_gate::Status> {
        self.is_leading().then(|| self.batcher().status())
    }

    /// Whether the id of this request is known. It may be forgotten before the request is applied.
    #[must_use]
    pub fn remembers(&self, request: &Acquire) -> bool {
        request.request_id.is_some() && self.table().remembers(request)
    }

    /// As [`Node::remembers`], after the attempts with its id that are in flight are applied.
    pub async fn will_remember(&self, request: &Acquire) -> bool {
        self.inner.leader.quota.attempts_settled(request).await;
        self.remembers(request)
    }

    /// The token of the live grant that an earlier request with this id got.
    #[must_use]
    pub fn token_of(&self, request: &Acquire) -> Option<Token> {
        match self.table().request(&request.owner, request.request_id.as_ref()?)? {
            Got::Grant(token) => Some(token),
            Got::Ticket(_) => None,
        }
    }

    /// The place in a queue that an earlier request with this id got.
    #[must_use]
    pub fn ticket_of(&self, request: &Acquire) -> Option<Arc<Ticket>> {
        let (id, table) = (request.request_id.as_ref()?, self.table());
        match table.request(&request.owner, id)? {
            Got::Ticket(ticket) => table.ticket(ticket).cloned(),
            Got::Grant(_) => None,
        }
    }

    /// The owner and the TTL of a live lease.
    #[must_use]
    pub fn live_lease(&self, lease: LeaseId) -> Option<(Arc<Owner>, u64)> {
        self.table().lease(lease).ok().map(|(owner, ttl_ms)| (owner.clone(), ttl_ms))
    }

    /// The grant of a resource that ended last. Unlike the other reads for policies, this one may
    /// read the disk.
    pub async fn previous_grant(
        &self,
        resource: ResourceName,
    ) -> Result<Option<Arc<GrantRecord>>, Failure> {
        self.read_history(move |history| history.last_ended_of(&resource)).await
    }

    /// The live grant with this token.
    #[must_use]
    pub fn live_grant(&self, token: Token) -> Option<Arc<Grant>> {
        self.table().grant(token).cloned()
    }

    /// At most `max` grants of a lease, oldest first.
    #[must_use]
    pub fn lease_grants(&self, lease: LeaseId, max: usize) -> Vec<Arc<Grant>> {
        self.table().lease_view(lease, max).map(|view| view.grants).unwrap_or_default()
    }
}
