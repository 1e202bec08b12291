//! Applies an acquire: the request is granted the lock, joins the lock's queue, or is refused.
//!
//! A queued request has a *ticket*, which is its place in the queue. Every grant and ticket belongs
//! to a lease: either a *single* lease, which the acquire opens and which ends with that grant, or
//! an *explicit* lease, which the client has opened before and which can hold many grants. A
//! *repeat* is an acquire with a request id that the table already knows.
//!
//! *Policies* are the operator's rules, which the leader evaluates before it proposes the request.
//! The request's *approval* records what they saw, such as which policies applied to the lock. If
//! that has changed since, nothing is granted until the policies have evaluated the request again.
//! A ticket that waits for this evaluation is *called*, and the lock is *reserved* for it
//! meanwhile: the ticket counts as a holder, so nobody can take its place.

use crate::command::{Acquire, Basis, Command};
use crate::ids::{LeaseId, TicketId, Token};
use crate::machine::Step;
use crate::name::Owner;
use crate::outcome::{Blockers, Bound, EventKind, Grant, Outcome, Refusal};
use crate::principals::{Used, metadata_bytes};
use crate::requests::fingerprint;
use crate::row::{Got, Ticket};
use crate::state::{Content, Item, Lease, Lock, RequestKey, State};
use std::cmp::Reverse;
use std::sync::Arc;

impl Step<'_> {
    /// Grants the lock, queues the request or refuses it.
    ///
    /// A repeat of a known request id is answered first, so that no limit or pause hides what the
    /// first attempt got. A new request is then checked in this order, and the first failed check
    /// is its refusal: the grant pause (a period without grants after a restore or a possible loss
    /// of log entries), the lease, the capacity of the service, the holders and earlier waiters,
    /// the runs of the lock's job, the approval of the policies, the limits on queues, and deadlock.
    pub(crate) fn acquire(&mut self, request: &Acquire) -> Outcome {
        // This hash of the request tells a true repeat from another request that reuses the id.
        let fingerprint = fingerprint(request);
        let owner = self.state.intern(&request.owner);
        if let Some(id) = &request.request_id {
            let key = RequestKey::new(owner.clone(), id.clone());
            if let Some(outcome) = self.repeat(&key, fingerprint, request) {
                return outcome;
            }
        }
        if self.state.head.pause_ms > 0 {
            return Outcome::Refused(Refusal::GrantsPaused { pause_ms: self.state.head.pause_ms });
        }
        let checked = self.check_basis(request).and_then(|()| self.check_capacity(request));
        if let Err(refusal) = checked {
            return Outcome::Refused(refusal);
        }
        let lock = self.state.locks.get(&request.resource);
        if lock.is_none_or(|lock| self.state.is_free_for(lock, request)) {
            if let Some(refusal) = self.state.already_ran(request, || self.date_ms) {
                return Outcome::Refused(refusal);
            }
            if !self.state.outdating.allows_grant(request.approval, &request.resource, request.mode)
            {
                return self.call_at_once(request, owner, fingerprint);
            }
            let has_queue = lock.is_some_and(|lock| lock.queue.is_some());
            return self.grant_at_once(request, owner, fingerprint, has_queue);
        }
        if !request.wait {
            return Outcome::Refused(Refusal::Held(self.blockers(&request.resource)));
        }
        if let Err(refusal) = self.check_queue(request, &owner) {
            return Outcome::Refused(refusal);
        }
        self.enqueue(request, owner, fingerprint)
    }

    /// Handles a request that finds the lock free, but whose policies must evaluate it again
    /// because its approval is outdated.
    ///
    /// A request that may wait is queued and then called at once. The call reserves the lock during
    /// the new evaluation, so no later request can take it. Any other request is refused as
    /// `Outdated`, and the leader evaluates and proposes it again.
    fn call_at_once(&mut self, request: &Acquire, owner: Arc<Owner>, fingerprint: u64) -> Outcome {
        let may_queue = request.wait && self.check_queue(request, &owner).is_ok();
        if !may_queue {
            return outdated(request);
        }
        let queued = self.enqueue(request, owner, fingerprint);
        self.grant_waiters(&request.resource);
        queued
    }

    /// Checks that the request's lease can be opened or used, and that its TTL is within the cap
    /// that the policies have set.
    fn check_basis(&self, request: &Acquire) -> Result<(), Refusal> {
        let limits = &self.state.limits;
        let ttl_ms = match request.basis {
            Basis::Single { lease, ttl_ms } => {
                self.check_ttl(ttl_ms)?;
                // Lease ids are random, so only a bug in the proposer can reuse one.
                if self.state.knows_lease(lease) {
                    return Err(Refusal::Void);
                }
                self.check_room(
                    Bound::Leases,
                    self.state.leases.len() as u64,
                    limits.leases_max,
                    request,
                )?;
                self.single_ttl(ttl_ms, request)
            }
            Basis::Explicit { lease } => self.check_explicit(lease, request)?,
        };
        // The cap `REPEAT_ONLY` means that the leader took the request for a repeat and skipped the
        // policies. It is new after all, so it must not be granted.
        match request.ttl_cap_ms {
            Some(cap_ms) if ttl_ms > cap_ms || cap_ms == Acquire::REPEAT_ONLY => {
                Err(Refusal::TtlAboveCap { cap_ms })
            }
            _ => Ok(()),
        }
    }

    /// The TTL of a new single lease: the requested TTL, shortened to the policies' cap.
    ///
    /// The TTL is not shortened if the cap is below the shortest allowed TTL. Nor is it before
    /// command version 3, because old logs must replay under their old rules. `check_basis` then
    /// refuses a request that exceeds the cap.
    ///
    /// We shorten here, and not before the proposal, because the command's TTL is part of the
    /// request's fingerprint. Otherwise a repeat would look like a different request once the cap
    /// has changed.
    fn single_ttl(&self, asked_ms: u64, request: &Acquire) -> u64 {
        let shortens = self.state.head.command_version >= Command::THIRD;
        match request.ttl_cap_ms {
            Some(cap_ms) if shortens && cap_ms >= self.state.limits.ttl_min_ms => {
                asked_ms.min(cap_ms)
            }
            _ => asked_ms,
        }
    }

    /// Checks that an existing lease can take one more grant or ticket of this request's owner, and
    /// returns the lease's TTL.
    fn check_explicit(&self, id: LeaseId, request: &Acquire) -> Result<u64, Refusal> {
        let lease = self.state.live_lease(id)?;
        if *lease.owner != request.owner {
            return Err(Refusal::NotOwner);
        }
        let Content::Many { grants, tickets } = lease.content else {
            return Err(Refusal::LeaseIsSingle);
        };
        let max = u64::from(self.state.limits.lease_items_max);
        // A grant that was taken from this lease still counts against the lease's limit until the
        // client has been told of the loss. That keeps the list of lost grants bounded, and we
        // never have to drop an entry that the client has not seen.
        let lost = lease.extra.as_ref().map_or(0, |extra| extra.lost.len() as u64);
        self.check_room(
            Bound::LeaseItems,
            u64::from(grants) + u64::from(tickets) + lost,
            max,
            request,
        )?;
        Ok(lease.ttl_ms)
    }

    fn check_capacity(&self, request: &Acquire) -> Result<(), Refusal> {
        let state = &*self.state;
        self.check_room(Bound::Grants, state.grants_used(), state.limits.grants_max, request)?;
        if !state.has_room_for(request.metadata.as_ref()) {
            // `u64::MAX` makes this check fail. It is called only to build the refusal.
            self.check_room(Bound::Metadata, u64::MAX, state.limits.metadata_bytes_max, request)?;
        }
        // Count one token for each waiting ticket, so that granting to a waiter can never run out
        // of tokens.
        let promised = state.head.last_token + state.tickets.len() as u64;
        self.check_room(Bound::Tokens, promised, Token::LIMIT - 1, request)
    }

    fn check_queue(&self, request: &Acquire, owner: &Arc<Owner>) -> Result<(), Refusal> {
        let state = &*self.state;
        let queued = state.queue_len(&request.resource) as u64;
        self.check_room(
            Bound::Queue,
            queued,
            u64::from(self.state.queue_max(&request.resource)),
            request,
        )?;
        let of_client = state.clients.get(owner).map_or(0, |client| client.tickets);
        let client_max = u64::from(state.limits.client_tickets_max);
        self.check_room(Bound::ClientTickets, u64::from(of_client), client_max, request)?;
        self.check_room(
            Bound::Tickets,
            state.tickets.len() as u64,
            state.limits.tickets_max,
            request,
        )?;
        match self.cycle_of(request) {
            Some(cycle) => Err(Refusal::WouldDeadlock { cycle }),
            None => Ok(()),
        }
    }

    fn check_room(
        &self,
        bound: Bound,
        used: u64,
        max: u64,
        request: &Acquire,
    ) -> Result<(), Refusal> {
        if used < max {
            return Ok(());
        }
        let queue_length = self.state.queue_len(&request.resource);
        Err(Refusal::Full { bound, max, queue_length })
    }

    pub(crate) fn blockers(&self, resource: &crate::name::ResourceName) -> Blockers {
        self.state.blockers(self.state.locks.get(resource).unwrap_or(&Lock::default()))
    }

    fn grant_at_once(
        &mut self,
        request: &Acquire,
        owner: Arc<Owner>,
        fingerprint: u64,
        has_queue: bool,
    ) -> Outcome {
        let token = self.next_token();
        self.count_metadata(request.metadata.as_ref());
        self.state.principals.count(&owner, Used::grant(request.metadata.as_ref()));
        let (lease, ttl_ms, single) = self.put_on_lease(request, &owner, Item::Grant(token));
        let grant = Arc::new(Grant {
            token,
            resource: request.resource.clone(),
            owner,
            lease,
            single,
            mode: request.mode,
            ticket: None,
            attachment: 1,
            request_id: request.request_id.clone(),
            asked_at_ms: self.now_ms(),
            granted_at_ms: self.now_ms(),
            claim_ms: request.claim_ms,
            ttl_cap_ms: request.ttl_cap_ms,
            policies: request.policies.clone(),
            metadata: request.metadata.clone(),
            address: request.address,
            permit: self.state.slots.next(&request.resource, request.permits),
            draining: false,
        });
        self.remember_live(&grant.owner, grant.request_id.as_ref(), fingerprint, Got::Grant(token));
        if has_queue {
            self.overtake(&request.resource, request.priority, TicketId(u64::MAX));
        }
        self.place_grant(grant.clone(), ttl_ms);
        if let Some(asked) = &request.job {
            self.begin_run(&grant, asked);
        }
        self.note_newest_grant(&request.resource, request.approval);
        if has_queue {
            // This grant has passed the queue, which may now have a waiter to serve: being
            // overtaken may have raised a compatible waiter's priority and moved it to the front.
            // The first waiter may also have to be removed, because its lease is ending.
            self.grant_waiters(&request.resource);
        }
        Outcome::Granted { grant, ttl_ms, repeat: false }
    }

    fn enqueue(&mut self, request: &Acquire, owner: Arc<Owner>, fingerprint: u64) -> Outcome {
        let id = self.next_ticket();
        self.count_metadata(request.metadata.as_ref());
        self.state.principals.count(&owner, Used::ticket(request.metadata.as_ref()));
        let (lease, _, _) = self.put_on_lease(request, &owner, Item::Ticket(id));
        let behalf = self.behalf_of(request);
        let ticket = Arc::new(Ticket {
            id,
            resource: request.resource.clone(),
            owner: owner.clone(),
            lease,
            mode: request.mode,
            priority: request.priority,
            overtaken: 0,
            attached: true,
            attachment: 1,
            request_id: request.request_id.clone(),
            asked_at_ms: self.now_ms(),
            claim_ms: request.claim_ms,
            keep_place: request.keep_place,
            behalf,
            metadata: request.metadata.clone(),
            address: request.address,
            permits: request.permits,
            approval: request.approval,
            called: false,
            ttl_cap_ms: request.ttl_cap_ms,
            policies: request.policies.clone(),
        });
        self.remember_live(&owner, request.request_id.as_ref(), fingerprint, Got::Ticket(id));
        self.emit(EventKind::Queued {
            ticket: id,
            resource: request.resource.clone(),
            owner: owner.clone(),
            mode: request.mode,
            priority: request.priority,
        });
        self.state.head.has_used_permits |= request.permits.is_some();
        self.join_queue(ticket);
        let queue_length = self.state.queue_len(&request.resource);
        Outcome::Queued { ticket: id, attachment: 1, lease, queue_length }
    }

    /// Adds a new grant or ticket to the request's lease, and opens that lease first if it is a
    /// single one. Returns the lease's id, its TTL, and whether it is single.
    fn put_on_lease(
        &mut self,
        request: &Acquire,
        owner: &Arc<Owner>,
        item: Item,
    ) -> (LeaseId, u64, bool) {
        match request.basis {
            Basis::Single { lease, ttl_ms } => {
                let ttl_ms = self.single_ttl(ttl_ms, request);
                let opened_at_ms = self.now_ms();
                let new = Lease {
                    owner: owner.clone(),
                    ttl_ms,
                    longest_ttl_ms: ttl_ms,
                    opened_at_ms,
                    content: Content::Single(item),
                    extra: None,
                };
                self.state.leases.insert(lease, new);
                self.count_lease(owner, Some(item));
                self.state.principals.count(owner, Used::lease(None));
                self.state.index.put(owner, item, true);
                (lease, ttl_ms, true)
            }
            Basis::Explicit { lease } => {
                self.attach_to_lease(lease, item);
                let ttl_ms = self.state.leases.get(&lease).map_or(0, |lease| lease.ttl_ms);
                (lease, ttl_ms, false)
            }
        }
    }

    fn next_token(&mut self) -> Token {
        self.state.head.last_token += 1;
        Token(self.state.head.last_token)
    }

    fn next_ticket(&mut self) -> TicketId {
        self.state.head.last_ticket += 1;
        TicketId(self.state.head.last_ticket)
    }

    /// Turns a ticket into a grant with a new token. The caller must already have removed the
    /// ticket from its queue.
    pub(crate) fn grant_ticket(&mut self, ticket: &Ticket) {
        let token = self.next_token();
        let (ttl_ms, single) =
            self.swap_on_lease(ticket.lease, Item::Ticket(ticket.id), Item::Grant(token));
        let grant = Arc::new(Grant {
            token,
            resource: ticket.resource.clone(),
            owner: ticket.owner.clone(),
            lease: ticket.lease,
            single,
            mode: ticket.mode,
            ticket: Some(ticket.id),
            attachment: ticket.attachment,
            request_id: ticket.request_id.clone(),
            asked_at_ms: ticket.asked_at_ms,
            granted_at_ms: self.now_ms(),
            claim_ms: ticket.claim_ms,
            ttl_cap_ms: ticket.ttl_cap_ms,
            policies: ticket.policies.clone(),
            metadata: ticket.metadata.clone(),
            address: ticket.address,
            permit: self.state.slots.next(&ticket.resource, ticket.permits),
            draining: false,
        });
        self.state.principals.uncount(&ticket.owner, Used { tickets: 1, ..Used::default() });
        self.update_request(&ticket.owner, ticket.request_id.as_ref(), Got::Grant(token));
        self.place_grant(grant, ttl_ms);
    }

    fn place_grant(&mut self, grant: Arc<Grant>, ttl_ms: u64) {
        self.state.change_lock(&grant.resource, |lock| {
            lock.shared = grant.mode == crate::command::Mode::Shared;
            lock.holders.add(grant.token);
        });
        self.state.slots.take(&grant);
        self.state.head.has_used_permits |= grant.permit.is_some();
        self.state.name_bytes += grant.name_bytes();
        self.state.index.put_grant(&grant);
        self.state.grants.insert(grant.token, grant.clone());
        self.emit(EventKind::Granted { grant, ttl_ms });
    }

    fn count_metadata(&mut self, metadata: Option<&crate::command::Metadata>) {
        self.state.metadata.add(metadata);
    }
}

pub(crate) fn outdated(request: &Acquire) -> Outcome {
    Outcome::Refused(Refusal::Outdated(Some(Box::new(request.clone()))))
}

impl State {
    /// Whether a new request can have the lock at once: the holders admit it, and the next waiter,
    /// if there is one, has a lower priority than the request.
    pub(crate) fn is_free_for(&self, lock: &Lock, request: &Acquire) -> bool {
        let next = self.next_in_turn(lock);
        let no_waiter_ahead = next.is_none_or(|(Reverse(priority), _)| priority < request.priority);
        no_waiter_ahead && lock.admits(request.mode, request.permits)
    }

    /// Whether `metadata` fits within the service's total limit on metadata. A request without
    /// metadata always fits, even if the total is already above the limit.
    pub(crate) fn has_room_for(&self, metadata: Option<&crate::command::Metadata>) -> bool {
        let bytes = metadata_bytes(metadata);
        bytes == 0 || self.metadata.bytes + bytes <= self.limits.metadata_bytes_max
    }
}
