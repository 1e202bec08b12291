//! Explains a client's position on a resource: what the client holds or waits for there, who is
//! ahead of it, and which limit or deadlock would refuse a new request. This only reads the table.
//!
//! A client is named by its client id. Several principals (authenticated identities) can use the
//! same id, and each pair of a principal and a client id is a separate *owner*. A *grant* is a hold
//! on a lock, and a *ticket* is a place in its queue. A caller's *scope* is the set of resources
//! that its credential may use.

use crate::command::Mode;
use crate::index::Piece;
use crate::list::SCAN_MAX;
use crate::machine::LockTable;
use crate::name::{ClientId, Owner, RequestId, ResourceName};
use crate::outcome::{Bound, CycleStep, Grant, Refusal};
use crate::row::{Got, Ticket};
use crate::scope::Scope;
use crate::state::{Item, Lock};
use std::sync::Arc;

/// The most grants, tickets and holders that a [`ClientPosition`] lists.
const SHOWN: usize = 8;
/// One client id can be in use under many principals. A search for a request id tries at most this
/// many of them.
const OWNERS_MAX: usize = 1_000;
/// The most principals of one client id that are checked to find one within the caller's scope. The
/// limit is low, because each check scans that client's grants and tickets.
const SCOPED_OWNERS_MAX: usize = 16;

/// The client or the request whose position is asked for.
///
/// A request id is unique only per owner. So a query without a client cannot look the request up,
/// and scans the resource's holders and waiters instead.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    /// Matches this client id, under any principal. `None` matches every client.
    pub client: Option<ClientId>,
    /// Matches this request id. `None` matches every request.
    pub request: Option<RequestId>,
}

/// Where a client stands on a resource: what it holds or waits for there, and what blocks it.
#[derive(Debug, Clone)]
pub struct ClientPosition {
    /// The owner (principal and client id) that matches the query, if that owner has any lease.
    pub owner: Option<Arc<Owner>>,
    /// The client's grants on the resource, lowest token first; at most eight.
    pub grants: Vec<Arc<Grant>>,
    /// The client's first ticket in the resource's queue.
    pub ticket: Option<Arc<Ticket>>,
    /// The first eight waiters ahead of the client. If it has no ticket, all waiters are ahead.
    pub ahead: Vec<Arc<Ticket>>,
    /// The number of waiters ahead.
    pub ahead_total: usize,
    /// The holders, lowest token first; at most eight.
    pub holders: Vec<Arc<Grant>>,
    /// The number of holders.
    pub holders_total: usize,
    /// The highest `permits` among the holders, if it is a semaphore.
    pub permits: Option<u16>,
    /// The refusal that an exclusive acquire would get now if it did not wait.
    pub refusal: Option<Refusal>,
    /// The limits that can refuse a wait for this resource, each with its current usage.
    pub bounds: [Usage; 4],
    /// The deadlock cycle that the owner's current wait is part of, or that a new exclusive wait
    /// would close.
    ///
    /// This search assumes that the wait blocks all of the owner's grants. A real acquire assumes
    /// less, because two threads may share a client id: it blocks only the grants on its
    /// `lease_id`, and those that it lists in `holding`. So a request with neither field is queued
    /// despite this cycle, and then only the end of a wait or of a lease breaks the cycle.
    pub cycle: Option<Vec<CycleStep>>,
    /// False if the scan stopped at its limit, and so may have missed a grant or ticket of the
    /// client.
    pub complete: bool,
}

/// One of the service's limits, and how much of it is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Which limit this is.
    pub bound: Bound,
    /// The current usage.
    pub used: u64,
    /// The limit.
    pub max: u64,
}

/// A client's grants and first ticket on one resource.
#[derive(Default)]
struct Holdings {
    grants: Vec<Arc<Grant>>,
    ticket: Option<Arc<Ticket>>,
    complete: bool,
}

impl ClientPosition {
    /// The first limit that is used up, and so would refuse a new wait.
    #[must_use]
    pub fn full(&self) -> Option<Usage> {
        self.bounds.into_iter().find(|usage| usage.used >= usage.max)
    }
}

impl Subject {
    fn is(&self, owner: &Owner, request: Option<&RequestId>) -> bool {
        self.client.as_ref().is_none_or(|client| owner.client == *client)
            && self.request.as_ref().is_none_or(|id| request == Some(id))
    }
}

impl LockTable {
    /// The position of `subject` on a resource.
    #[must_use]
    pub fn client_position(&self, resource: &ResourceName, subject: &Subject) -> ClientPosition {
        self.client_position_within(resource, subject, &Scope::default())
    }

    /// The position of `subject` on a resource, for a caller that may see only `scope`.
    ///
    /// Another team may use the same client id. So an owner that neither holds nor awaits this
    /// resource is reported only if its locks are within `scope`.
    #[must_use]
    pub fn client_position_within(
        &self,
        resource: &ResourceName,
        subject: &Subject,
        scope: &Scope,
    ) -> ClientPosition {
        let lock = self.state.locks.get(resource);
        let found = self.find(resource, lock, subject);
        let owner = self.owner_of(&found, subject, scope);
        let before = found.ticket.as_ref().and_then(|ticket| self.position(ticket));
        let holders = self.holders(resource).take(SHOWN).cloned().collect();
        let queue = lock.and_then(|lock| lock.queue.as_ref()).into_iter();
        let queue = queue.flat_map(|queue| queue.all.keys());
        let ahead_total = before.map_or(lock.map_or(0, Lock::queue_len), |position| position - 1);
        let ahead = queue.take(ahead_total.min(SHOWN));
        let asks = found.grants.is_empty().then_some(owner.as_ref()).flatten();
        ClientPosition {
            ahead: ahead.filter_map(|(_, id)| self.ticket(*id).cloned()).collect(),
            ahead_total,
            holders,
            holders_total: lock.map_or(0, |lock| lock.holders.len()),
            permits: self.state.slots.permits(resource),
            refusal: self.refusal_now(lock),
            bounds: self.bounds(resource, owner.as_deref()),
            cycle: asks.and_then(|owner| {
                self.state.cycle_if_waiting(owner, resource, found.ticket.as_deref())
            }),
            complete: found.complete,
            owner,
            grants: found.grants,
            ticket: found.ticket,
        }
    }

    fn find(&self, resource: &ResourceName, lock: Option<&Lock>, subject: &Subject) -> Holdings {
        match (&subject.client, &subject.request, lock) {
            (_, _, None) => Holdings { complete: true, ..Holdings::default() },
            (Some(client), Some(id), _) => self.find_by_request(resource, client, id),
            (_, _, Some(lock)) => self.find_by_scan(resource, lock, subject),
        }
    }

    /// Finds the grant or ticket that a request of `client` has on `resource`. Requests are keyed
    /// by owner, so this needs one look-up for each principal of the client id, and no scan of the
    /// lock.
    fn find_by_request(
        &self,
        resource: &ResourceName,
        client: &ClientId,
        id: &RequestId,
    ) -> Holdings {
        let mut scanned = 0;
        for owner in self.state.index.owners_from(Some(client), None).take(OWNERS_MAX) {
            scanned += 1;
            let mut found = Holdings { complete: true, ..Holdings::default() };
            match self.request(owner, id) {
                Some(Got::Grant(token)) => found.grants.extend(self.grant(token).cloned()),
                Some(Got::Ticket(id)) => found.ticket = self.ticket(id).cloned(),
                None => continue,
            }
            found.grants.retain(|grant| grant.resource == *resource);
            found.ticket = found.ticket.filter(|ticket| ticket.resource == *resource);
            if !found.grants.is_empty() || found.ticket.is_some() {
                return found;
            }
        }
        Holdings { complete: scanned < OWNERS_MAX, ..Holdings::default() }
    }

    fn find_by_scan(&self, resource: &ResourceName, lock: &Lock, subject: &Subject) -> Holdings {
        let is = |grant: &Arc<Grant>| subject.is(&grant.owner, grant.request_id.as_ref());
        let (grants, all_grants) = match &subject.client {
            // A shared lock can have a million holders. If it has too many to scan, look through
            // the client's own grants instead.
            Some(client) if lock.holders.len() > SCAN_MAX => {
                let mut scanned = 0;
                let pieces = self.state.index.items_of(client, None).take(SCAN_MAX);
                let grants = pieces.inspect(|_| scanned += 1).filter_map(|p| self.grant_at(p));
                let here = grants.filter(|grant| grant.resource == *resource && is(grant));
                let shown: Vec<_> = here.take(SHOWN).cloned().collect();
                (shown, scanned < SCAN_MAX)
            }
            _ => {
                let holders = self.holders(resource).take(SCAN_MAX).filter(|grant| is(grant));
                (holders.take(SHOWN).cloned().collect(), lock.holders.len() <= SCAN_MAX)
            }
        };
        let queue = lock.queue.iter().flat_map(|queue| queue.all.keys()).take(SCAN_MAX);
        let mut tickets = queue.filter_map(|(_, id)| self.ticket(*id));
        let ticket = tickets.find(|ticket| subject.is(&ticket.owner, ticket.request_id.as_ref()));
        let all = all_grants && (ticket.is_some() || lock.queue_len() <= SCAN_MAX);
        Holdings { ticket: ticket.cloned(), complete: all || !grants.is_empty(), grants }
    }

    fn grant_at(&self, piece: Piece) -> Option<&Arc<Grant>> {
        match piece.item() {
            Item::Grant(token) => self.grant(token),
            Item::Ticket(_) => None,
        }
    }

    fn owner_of(&self, found: &Holdings, subject: &Subject, scope: &Scope) -> Option<Arc<Owner>> {
        let holder = found.grants.first().map(|grant| &grant.owner);
        let here = holder.or(found.ticket.as_ref().map(|ticket| &ticket.owner));
        let elsewhere = || {
            let owners = self.state.index.owners_from(Some(subject.client.as_ref()?), None);
            let mut owners = owners.take(SCOPED_OWNERS_MAX);
            owners.find(|owner| scope.is_whole() || self.is_owner_within(owner, scope))
        };
        here.or_else(elsewhere).cloned()
    }

    fn refusal_now(&self, lock: Option<&Lock>) -> Option<Refusal> {
        let (used, max) = (self.state.grants_used(), self.state.limits.grants_max);
        if used >= max {
            let queue_length = lock.map_or(0, Lock::queue_len);
            return Some(Refusal::Full { bound: Bound::Grants, max, queue_length });
        }
        let lock =
            lock.filter(|lock| !lock.is_compatible_with(Mode::Exclusive) || lock.attached())?;
        Some(Refusal::Held(self.state.blockers(lock)))
    }

    fn bounds(&self, resource: &ResourceName, owner: Option<&Owner>) -> [Usage; 4] {
        let (state, limits) = (&self.state, &self.state.limits);
        let (queued, queue_max) = (state.queue_len(resource), state.queue_max(resource));
        let client = owner.and_then(|owner| state.clients.get(owner));
        let usage = |bound, used: usize, max| Usage { bound, used: used as u64, max };
        let tickets = client.map_or(0, |client| client.tickets as usize);
        [
            usage(Bound::Queue, queued, queue_max.into()),
            usage(Bound::ClientTickets, tickets, limits.client_tickets_max.into()),
            usage(Bound::Tickets, state.tickets.len(), limits.tickets_max),
            Usage { bound: Bound::Grants, used: self.state.grants_used(), max: limits.grants_max },
        ]
    }
}

impl Lock {
    /// Whether any ticket in the queue is attached, which means that a request is waiting on it.
    /// Called tickets are attached too.
    fn attached(&self) -> bool {
        self.queue
            .as_ref()
            .is_some_and(|queue| !queue.attached.is_empty() || !queue.called.is_empty())
    }
}
