//! Reads single locks, leases, grants and counters from the lock table, without changing it. Pages
//! of many items are in [`list`](crate::list).
//!
//! A *ticket* is a waiter's place in a queue. It is *called* while the lock is reserved for it and
//! its policies are evaluated again. An *owner* is a principal together with a client id. A *stamp*
//! is a time in milliseconds that follows the wall clock, but never goes back.

use crate::calendar::Calendar;
use crate::catalog::Catalog;
use crate::command::Command;
use crate::command::{Acquire, Metadata, Mode};
use crate::ids::{ClusterId, LeaseId, TicketId, Token};
use crate::limits::{DomainSettings, Limits};
use crate::list::Slice;
use crate::machine::LockTable;
use crate::name::{Owner, Principal, RequestId, ResourceName};
use crate::outcome::{Bound as BoundOf, Grant, Refusal};
use crate::principals::Used;
use crate::row::{Got, LostGrant, Ticket};
use crate::state::{Content, Item, Lease, Lock, Request, RequestKey};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

/// A lock with its queue.
#[derive(Debug, Clone)]
pub struct LockView {
    /// The resource.
    pub resource: ResourceName,
    /// The holders, lowest token first, up to the requested count.
    pub holders: Vec<Arc<Grant>>,
    /// The number of holders.
    pub holders_total: usize,
    /// The highest `permits` among the holders, if it is a semaphore.
    pub permits: Option<u16>,
    /// The waiters in queue order, up to the requested count.
    pub queue: Vec<Arc<Ticket>>,
    /// The number of waiters.
    pub queue_length: usize,
    /// The stamp (time in milliseconds) at which the longest-waiting request joined the queue.
    pub waiting_since_ms: Option<u64>,
}

/// A lease with its grants and tickets.
#[derive(Debug, Clone)]
pub struct LeaseView {
    /// The lease's id.
    pub id: LeaseId,
    /// The lease's owner.
    pub owner: Arc<Owner>,
    /// The lease's current TTL, in milliseconds.
    pub ttl_ms: u64,
    /// The longest TTL that the lease has ever had. A new leader waits this long before it expires
    /// the lease, because an earlier leader may have promised that much to the client.
    pub longest_ttl_ms: u64,
    /// Whether this is a single lease: one that was opened for one grant, and ends with it.
    pub single: bool,
    /// The stamp (time in milliseconds) at which the lease was opened.
    pub opened_at_ms: u64,
    /// The lease's grants, up to the requested count.
    pub grants: Vec<Arc<Grant>>,
    /// The number of grants.
    pub grants_total: usize,
    /// The lease's tickets, up to the requested count.
    pub tickets: Vec<Arc<Ticket>>,
    /// The number of tickets.
    pub tickets_total: usize,
    /// The grants that were taken from this lease, and that renewals still have to report to the
    /// client.
    pub lost: Vec<LostGrant>,
    /// The address of the client that opened the lease.
    pub address: Option<IpAddr>,
    /// The metadata of the request that opened the lease.
    pub metadata: Option<Metadata>,
}

/// The table's totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Resources that are held or waited for.
    pub locks: usize,
    /// Live grants.
    pub grants: usize,
    /// Queued tickets.
    pub tickets: usize,
    /// Live leases.
    pub leases: usize,
    /// Owners with a lease or a remembered request.
    pub clients: usize,
    /// Ended requests and leases that are remembered.
    pub ended: usize,
    /// Bytes of metadata.
    pub metadata_bytes: u64,
    /// The number of key-value pairs in all metadata.
    pub metadata_entries: u64,
    /// Bytes of the resource names and request ids of the grants.
    pub name_bytes: u64,
    /// Jobs.
    pub jobs: usize,
    /// The jobs that count as held locks, because their at-least time is not over.
    pub blocking_jobs: usize,
    /// The jobs that have a live run.
    pub running_jobs: usize,
    /// The runs of all jobs.
    pub runs: usize,
    /// Bytes of the names, client ids and periods in the jobs.
    pub job_text_bytes: usize,
}

impl LockTable {
    /// The number of the newest change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.state.head.revision
    }

    /// The cluster's id, or `None` before the bootstrap.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.state.head.cluster
    }

    /// The highest version of commands that the log may hold.
    #[must_use]
    pub fn command_version(&self) -> u16 {
        self.state.head.command_version
    }

    /// The newest token issued.
    #[must_use]
    pub fn last_token(&self) -> Token {
        Token(self.state.head.last_token)
    }

    /// The stamp of the newest log entry, in milliseconds. Stamps follow the proposers' wall
    /// clocks, but never go back.
    #[must_use]
    pub fn at_ms(&self) -> u64 {
        self.state.head.at_ms
    }

    /// The calendar, which translates stamps to times on the wall clock.
    #[must_use]
    pub fn calendar(&self) -> Calendar {
        self.state.head.calendar
    }

    /// Whether the leader must write a log entry now, even an empty one, to keep the calendar
    /// right.
    ///
    /// The calendar learns the time only from log entries. So an idle cluster needs one when the
    /// wall clock has jumped, and from time to time after that clock was set back.
    #[must_use]
    pub fn needs_stamp(&self, now_ms: u64) -> bool {
        let head = &self.state.head;
        head.command_version >= Command::SEVENTH && head.calendar.needs_entry(head.at_ms, now_ms)
    }

    /// The limits in force.
    #[must_use]
    pub fn limits(&self) -> &Arc<Limits> {
        &self.state.limits
    }

    /// The table's totals.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let state = &self.state;
        Counts {
            locks: state.locks.len(),
            grants: state.grants.len(),
            tickets: state.tickets.len(),
            leases: state.leases.len(),
            clients: state.clients.len(),
            ended: state.ended.len(),
            metadata_bytes: state.metadata.bytes,
            metadata_entries: state.metadata.entries,
            name_bytes: state.name_bytes,
            jobs: state.jobs.len(),
            blocking_jobs: state.jobs.totals.used.grants as usize,
            running_jobs: state.jobs.running(),
            runs: state.jobs.totals.runs,
            job_text_bytes: state.jobs.totals.text_bytes,
        }
    }

    /// How much of the service's limits an owner uses. Returns the number of its grants and tickets
    /// together, and the number of its leases.
    #[must_use]
    pub fn used_by(&self, owner: &Owner) -> (u64, u64) {
        self.state.clients.get(owner).map_or((0, 0), |client| {
            (u64::from(client.grants) + u64::from(client.tickets), u64::from(client.leases))
        })
    }

    /// The grants, tickets, leases and metadata of all clients of a principal. The anonymous
    /// principal is not counted, so its usage is always zero.
    #[must_use]
    pub fn used_by_principal(&self, principal: &Principal) -> Used {
        self.state.principals.of(principal)
    }

    /// The grants, tickets, leases and metadata of all clients together.
    #[must_use]
    pub fn used_in_all(&self) -> Used {
        Used {
            grants: self.state.grants_used(),
            tickets: self.state.tickets.len() as u64,
            leases: self.state.leases.len() as u64,
            metadata_bytes: self.state.metadata.bytes,
            jobs: self.state.jobs.totals.used.jobs,
        }
    }

    /// The number of an owner's grants, and the number of its tickets.
    #[must_use]
    pub fn held_and_queued(&self, owner: &Owner) -> (u32, u32) {
        self.state.clients.get(owner).map_or((0, 0), |client| (client.grants, client.tickets))
    }

    /// The number of waiters for a resource.
    #[must_use]
    pub fn queue_len(&self, resource: &ResourceName) -> usize {
        self.state.queue_len(resource)
    }

    /// Whether a resource has waiters. This is cheaper than [`Self::queue_len`], because it
    /// searches only the index of locks with waiters.
    #[must_use]
    pub fn has_waiters(&self, resource: &ResourceName) -> bool {
        self.state.index.contended.contains(resource)
    }

    /// The most waiters that a resource's queue may have: the limit of its domain, or else that of
    /// the service.
    #[must_use]
    pub fn queue_max(&self, resource: &ResourceName) -> u32 {
        self.state.queue_max(resource)
    }

    /// The catalog.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.state.catalog
    }

    /// The time at which the oldest request or lease that is still remembered has ended.
    #[must_use]
    pub fn oldest_ended_at_ms(&self) -> Option<u64> {
        self.state.ended.first().map(|(_, row)| row.ended_at_ms)
    }

    /// A domain's settings.
    #[must_use]
    pub fn domain(&self, name: &str) -> Option<DomainSettings> {
        self.state.domains.get(name).copied()
    }

    /// A domain's hold target in milliseconds, for the callers that state none.
    #[must_use]
    pub fn hold_target_ms(&self, domain: &str) -> Option<u32> {
        self.state.domains.get(domain)?.limits.hold_target_ms
    }

    /// A page of the domains that have settings of their own, by name, starting behind the cursor
    /// `after`.
    #[must_use]
    pub fn domains(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Slice<(Arc<str>, DomainSettings), Arc<str>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.state.domains.range::<str, _>((from, Bound::Unbounded));
        let mut items: Vec<_> =
            rest.map(|(name, own)| (name.clone(), *own)).take(limit.saturating_add(1)).collect();
        let more = items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| more).map(|(name, _)| name.clone());
        Slice { items, next }
    }

    /// How many domains have settings of their own.
    #[must_use]
    pub fn domains_len(&self) -> usize {
        self.state.domains.len()
    }

    /// The refusal that this acquire is sure to get in the current state, so that the leader can
    /// refuse it without writing to the log.
    ///
    /// Use this only for new requests, because a repeat may already own the lock. It checks only
    /// some of the rules, so `None` does not promise that the acquire succeeds.
    #[must_use]
    pub fn sure_refusal(&self, request: &Acquire) -> Option<Refusal> {
        let (state, limits) = (&self.state, &self.state.limits);
        if state.head.pause_ms > 0 {
            // Let a repeat through to the log despite the pause. It must learn what became of its
            // first attempt, for example that a restore has ended its grant.
            let pause_ms = state.head.pause_ms;
            return (!self.remembers(request)).then_some(Refusal::GrantsPaused { pause_ms });
        }
        if request.ttl_cap_ms == Some(Acquire::REPEAT_ONLY) && !self.remembers(request) {
            return Some(Refusal::TtlAboveCap { cap_ms: Acquire::REPEAT_ONLY });
        }
        let lock = state.locks.get(&request.resource);
        let queue_length = lock.map_or(0, Lock::queue_len);
        let full = |bound, used: usize, max: u64| {
            (used as u64 >= max).then_some(Refusal::Full { bound, max, queue_length })
        };
        if let Some(refusal) =
            full(BoundOf::Grants, state.grants_used() as usize, limits.grants_max)
        {
            return Some(refusal);
        }
        let lock = lock.filter(|lock| !lock.admits(request.mode, request.permits))?;
        if !request.wait {
            return Some(Refusal::Held(self.state.blockers(lock)));
        }
        let tickets = state.clients.get(&request.owner).map_or(0, |client| client.tickets as usize);
        full(BoundOf::Queue, queue_length, u64::from(state.queue_max(&request.resource)))
            .or_else(|| full(BoundOf::ClientTickets, tickets, u64::from(limits.client_tickets_max)))
            .or_else(|| full(BoundOf::Tickets, state.tickets.len(), limits.tickets_max))
    }

    /// Whether a resource has a holder, or is reserved for a called ticket.
    #[must_use]
    pub fn is_held(&self, resource: &ResourceName) -> bool {
        !self.admits(resource, Mode::Exclusive, None)
    }

    /// Whether the holders of a resource leave room for a request with this mode and these permits.
    /// Called tickets count as holders, and other waiters are ignored.
    #[must_use]
    pub fn admits(&self, resource: &ResourceName, mode: Mode, permits: Option<u16>) -> bool {
        self.state.locks.get(resource).is_none_or(|lock| lock.admits(mode, permits))
    }

    /// Whether a new request would have its lock at once, without waiting behind anybody.
    #[must_use]
    pub fn is_free_for(&self, request: &Acquire) -> bool {
        let lock = self.state.locks.get(&request.resource);
        lock.is_none_or(|lock| self.state.is_free_for(lock, request))
    }

    /// Whether the enforced bindings of a grant's lock may have changed since the grant was made.
    #[must_use]
    pub fn is_rebound_since(&self, grant: &Grant) -> bool {
        self.state.outdating.is_rebound_after_grant(&grant.resource, grant.token)
    }

    /// Whether the enforced bindings of a waiter's lock may have changed since the verdict with
    /// which the waiter joined the queue.
    #[must_use]
    pub fn is_rebound_since_arrival(&self, ticket: &Ticket) -> bool {
        let version = ticket.approval.catalog_version;
        self.state.outdating.is_rebound_after_version(&ticket.resource, version)
    }

    /// A live grant.
    #[must_use]
    pub fn grant(&self, token: Token) -> Option<&Arc<Grant>> {
        self.state.grants.get(&token)
    }

    /// The live grants of a resource, lowest token first.
    pub fn holders(&self, resource: &ResourceName) -> impl Iterator<Item = &Arc<Grant>> {
        let tokens =
            self.state.locks.get(resource).into_iter().flat_map(|lock| lock.holders.iter());
        tokens.filter_map(|token| self.state.grants.get(&token))
    }

    /// A queued ticket.
    #[must_use]
    pub fn ticket(&self, id: TicketId) -> Option<&Arc<Ticket>> {
        self.state.tickets.get(&id)
    }

    /// A ticket's position in its queue, from 1.
    #[must_use]
    pub fn position(&self, ticket: &Ticket) -> Option<usize> {
        let queue = self.state.locks.get(&ticket.resource)?.queue.as_ref()?;
        Some(queue.all.range(..=crate::queue::queue_key(ticket)).count())
    }

    /// Whether the acquire's request id is known, as waiting, granted or ended. If so, the acquire
    /// is treated as a repeat.
    #[must_use]
    pub fn remembers(&self, request: &Acquire) -> bool {
        let Some(id) = &request.request_id else { return false };
        self.state.clients.get_key(&request.owner).is_some_and(|owner| {
            self.state.requests.contains(&RequestKey::new(owner.clone(), id.clone()))
        })
    }

    /// The ticket or token of a request that is still live.
    #[must_use]
    pub fn request(&self, owner: &Owner, id: &RequestId) -> Option<Got> {
        let owner = self.state.clients.get_key(owner)?.clone();
        match self.state.requests.get(&RequestKey::new(owner, id.clone())) {
            Some(Request::Live { got, .. }) => Some(*got),
            _ => None,
        }
    }

    /// A view of a lock, with at most `shown` holders and `shown` waiters. `None` if the lock has
    /// neither holders nor waiters.
    #[must_use]
    pub fn lock_view(&self, resource: &ResourceName, shown: usize) -> Option<LockView> {
        let lock = self.state.locks.get(resource)?;
        Some(self.view_of(resource, lock, shown, shown))
    }

    pub(crate) fn view_of(
        &self,
        resource: &ResourceName,
        lock: &Lock,
        holders: usize,
        waiters: usize,
    ) -> LockView {
        let grants = lock.holders.iter().filter_map(|token| self.state.grants.get(&token).cloned());
        let queue = lock.queue.iter().flat_map(|queue| queue.all.keys());
        let tickets = queue.filter_map(|(_, id)| self.state.tickets.get(id).cloned());
        LockView {
            resource: resource.clone(),
            holders: grants.take(holders).collect(),
            holders_total: lock.holders.len(),
            permits: self.state.slots.permits(resource),
            queue: tickets.take(waiters).collect(),
            queue_length: lock.queue_len(),
            waiting_since_ms: lock
                .oldest_ticket()
                .and_then(|id| Some(self.state.tickets.get(&id)?.asked_at_ms)),
        }
    }

    /// The owner and TTL of a live lease, or [`Refusal::LeaseEnded`] or [`Refusal::LeaseUnknown`].
    pub fn lease(&self, id: LeaseId) -> Result<(&Arc<Owner>, u64), Refusal> {
        self.state.live_lease(id).map(|lease| (&lease.owner, lease.ttl_ms))
    }

    /// The metadata of an explicit lease.
    #[must_use]
    pub fn lease_metadata(&self, id: LeaseId) -> Option<Metadata> {
        self.state.leases.get(&id)?.metadata()
    }

    /// The grants that were taken from this lease while it lived on, and that renewals still have
    /// to report to the client.
    #[must_use]
    pub fn lost_on(&self, id: LeaseId) -> &[LostGrant] {
        self.state.lost_on(id)
    }

    /// A lease with at most `shown` of its grants and of its tickets.
    #[must_use]
    pub fn lease_view(&self, id: LeaseId, shown: usize) -> Option<LeaseView> {
        Some(self.lease_view_of(id, self.state.leases.get(&id)?, shown))
    }

    /// The leases for which a new leader must start a deadline, each with the longest TTL that an
    /// earlier leader may have promised.
    ///
    /// Leaves out the leases that are already ending, and single leases that only wait, because
    /// their TTL starts at the grant.
    pub fn watched_leases(&self) -> impl Iterator<Item = (LeaseId, u64)> {
        let watched = self.state.leases.iter().filter(|(_, lease)| {
            !matches!(lease.content, Content::Single(Item::Ticket(_))) && lease.ending().is_none()
        });
        watched.map(|(id, lease)| (*id, lease.longest_ttl_ms))
    }

    /// The leases that are being ended in several steps, and still need `Continue` commands.
    pub fn ending_leases(&self) -> impl Iterator<Item = LeaseId> {
        self.state.ending.iter().copied()
    }

    /// Every ticket.
    pub fn tickets(&self) -> impl Iterator<Item = &Arc<Ticket>> {
        self.state.tickets.iter().map(|(_, ticket)| ticket)
    }

    /// Every live grant.
    pub fn grants(&self) -> impl Iterator<Item = &Arc<Grant>> {
        self.state.grants.iter().map(|(_, grant)| grant)
    }

    /// The live grants from `token` on, oldest first.
    pub fn grants_from(&self, token: Token) -> impl Iterator<Item = &Arc<Grant>> {
        self.state.grants.range(token..).map(|(_, grant)| grant)
    }

    fn lease_view_of(&self, id: LeaseId, lease: &Lease, shown: usize) -> LeaseView {
        let opened_with = match lease.content {
            Content::Single(Item::Grant(token)) => {
                self.grant(token).map(|one| (one.address, one.metadata.clone()))
            }
            Content::Single(Item::Ticket(id)) => {
                self.ticket(id).map(|one| (one.address, one.metadata.clone()))
            }
            Content::Many { .. } => {
                lease.extra.as_ref().map(|one| (one.address, one.metadata.clone()))
            }
        };
        let (address, metadata) = opened_with.unwrap_or_default();
        let mut view = LeaseView {
            address,
            metadata,
            id,
            owner: lease.owner.clone(),
            ttl_ms: lease.ttl_ms,
            longest_ttl_ms: lease.longest_ttl_ms,
            single: lease.single(),
            opened_at_ms: lease.opened_at_ms,
            grants: Vec::new(),
            grants_total: 0,
            tickets: Vec::new(),
            tickets_total: 0,
            lost: lease.extra.as_ref().map(|extra| extra.lost.clone()).unwrap_or_default(),
        };
        match lease.content {
            Content::Single(item) => {
                view.grants_total = usize::from(matches!(item, Item::Grant(_)));
                view.tickets_total = 1 - view.grants_total;
                self.show(&mut view, item, shown);
            }
            Content::Many { grants, tickets } => {
                (view.grants_total, view.tickets_total) = (grants as usize, tickets as usize);
                self.show_many(&mut view, id, shown);
            }
        }
        view
    }

    fn show_many(&self, view: &mut LeaseView, id: LeaseId, shown: usize) {
        let tickets = (id, Item::Ticket(TicketId(0)))..(id, Item::Grant(Token(0)));
        let grants = (id, Item::Grant(Token(0)))..=(id, Item::Grant(Token(u64::MAX)));
        for ((_, item), ()) in self.state.on_lease.range(tickets).take(shown) {
            self.show(view, *item, shown);
        }
        for ((_, item), ()) in self.state.on_lease.range(grants).take(shown) {
            self.show(view, *item, shown);
        }
    }

    fn show(&self, view: &mut LeaseView, item: Item, shown: usize) {
        match item {
            Item::Grant(token) if view.grants.len() < shown => {
                view.grants.extend(self.state.grants.get(&token).cloned());
            }
            Item::Ticket(id) if view.tickets.len() < shown => {
                view.tickets.extend(self.state.tickets.get(&id).cloned());
            }
            _ => {}
        }
    }

    /// The highest token among the live grants of a resource.
    #[must_use]
    pub fn highest_live_token(&self, resource: &ResourceName) -> Option<Token> {
        self.state.locks.get(resource).and_then(|lock| lock.holders.highest())
    }

    /// The token of the live exclusive grant of a resource.
    #[must_use]
    pub fn exclusive_token(&self, resource: &ResourceName) -> Option<Token> {
        self.holders(resource).find(|grant| grant.mode == Mode::Exclusive).map(|grant| grant.token)
    }
}
