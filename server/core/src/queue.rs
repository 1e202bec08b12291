//! Manages a lock's queue: adds and removes waiters, grants to them in turn, and raises the
//! priority of those that are overtaken too often.
//!
//! A *ticket* is a waiter's place in the queue. It is *attached* while a connected request waits on
//! it. A client may repeat its request, and the ticket's `attachment` numbers these attempts. A
//! ticket is *called* if its turn has come but its policies must be evaluated again, and the lock
//! is reserved for it meanwhile.
//!
//! A ticket is *detached* while no request waits on it: between the requests with which a client
//! continues a long wait, and after a change of leader. It gets no grant then, because its client
//! may be gone.
//!
//! The holders *admit* a ticket if it could hold the lock beside them. If they would admit a
//! detached ticket, it is skipped, so that the lock or permit does not stand idle. If it conflicts
//! with the holders, no later request may pass it. Otherwise new readers would join the current
//! ones whenever a waiting writer is detached, and could keep that writer out for ever.

use crate::command::{Command, EndedHow, LeftHow, Mode};
use crate::ids::TicketId;
use crate::machine::Step;
use crate::name::{Owner, RequestId, ResourceName};
use crate::outcome::{EventKind, Outcome, Refusal};
use crate::principals::Used;
use crate::row::{Got, Ticket};
use crate::semaphore::holders_max;
use crate::state::{Item, Lock, Queue, QueueKey, Request, RequestKey, State, Tickets};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// The key that sorts a ticket in its queue. A called ticket gets the highest priority, because the
/// lock is already reserved for it.
pub(crate) fn queue_key(ticket: &Ticket) -> QueueKey {
    let priority = if ticket.called { u8::MAX } else { ticket.priority };
    (Reverse(priority), ticket.id)
}

/// The key of a called ticket in [`Queue::called`]: the most holders that its request tolerates,
/// and then its id.
pub(crate) fn call_key(ticket: &Ticket) -> (usize, TicketId) {
    (holders_max(ticket.mode, ticket.permits), ticket.id)
}

impl Step<'_> {
    /// Serves the waiters of `resource` in turn, until the next one conflicts with the holders.
    ///
    /// Call this whenever a grant ends, or a ticket leaves, detaches or reattaches. Otherwise a
    /// waiter could be left waiting for a lock that is free.
    pub(crate) fn grant_waiters(&mut self, resource: &ResourceName) {
        while let Some((ticket, admitted)) = self.first_in_queue(resource) {
            if self.state.live_lease(ticket.lease).is_err() {
                // The ticket's lease is being ended in steps, which have not reached this ticket
                // yet. Remove it now: it must not get the lock, nor block the waiters behind it.
                self.end_ticket(&ticket, LeftHow::LeaseEnded);
            } else if admitted && ticket.attached {
                self.take_turn(&ticket);
            } else {
                break;
            }
        }
        self.drop_idle(resource);
    }

    /// Serves the waiters of every queue. This is needed when a new command version changes the
    /// rule for whose turn it is, because no release may come to wake the waiters that the new rule
    /// admits.
    pub(crate) fn grant_all_waiters(&mut self) {
        let contended = self.state.index.contended.iter().map(|(resource, ())| resource.clone());
        for resource in contended.collect::<Vec<_>>() {
            self.grant_waiters(&resource);
        }
    }

    /// Removes the entry of a lock if it has neither holders nor waiters.
    pub(crate) fn drop_idle(&mut self, resource: &ResourceName) {
        self.state.locks.remove_if(resource, Lock::is_idle);
    }

    /// The ticket whose turn is next, and whether the holders admit it.
    fn first_in_queue(&self, resource: &ResourceName) -> Option<(Arc<Ticket>, bool)> {
        // Look in the small index of locks with waiters first. Most locks have no queue, and then
        // we need not search the large map of all locks.
        self.state.index.contended.get(resource)?;
        let lock = self.state.locks.get(resource)?;
        let (_, id) = self.state.next_in_turn(lock)?;
        let ticket = self.state.tickets.get(&id)?;
        Some((ticket.clone(), lock.admits(ticket.mode, ticket.permits)))
    }

    /// Whether this ticket would get its turn at once if a request attached to it. That is so if it
    /// is already called, or if the holders admit it and every uncalled ticket ahead of it is
    /// skipped.
    pub(crate) fn would_be_next(&self, ticket: &Ticket) -> bool {
        let Some(lock) = self.state.locks.get(&ticket.resource) else { return false };
        let is_first = self.state.next_in_turn(lock).is_none_or(|next| next >= queue_key(ticket));
        ticket.called || (is_first && lock.admits(ticket.mode, ticket.permits))
    }

    pub(crate) fn join_queue(&mut self, ticket: Arc<Ticket>) {
        // For deadlock detection: `behalf` has the leases of the locks that the waiter says it
        // already holds.
        for lease in ticket.behalf.iter().flat_map(|leases| leases.iter()) {
            self.state.on_behalf.insert((*lease, ticket.id), ());
        }
        self.state.change_client(&ticket.owner, |client| client.tickets += 1);
        let first = self.state.change_lock(&ticket.resource, |lock| {
            let first = lock.queue.is_none();
            lock.queue.get_or_insert_default().put(&ticket);
            first
        });
        if first {
            self.state.index.contended.insert(ticket.resource.clone(), ());
        }
        self.state.tickets.insert(ticket.id, ticket);
    }

    /// Removes a ticket from its queue and from the state. Its lease and its request id still refer
    /// to it, so the caller must update those.
    pub(crate) fn leave_queue(&mut self, ticket: &Ticket) {
        for lease in ticket.behalf.iter().flat_map(|leases| leases.iter()) {
            self.state.on_behalf.remove(&(*lease, ticket.id));
        }
        self.state.tickets.remove(&ticket.id);
        if let Some(lock) = self.state.locks.get_mut(&ticket.resource)
            && let Some(queue) = &mut lock.queue
        {
            queue.take(ticket);
            if queue.all.is_empty() {
                lock.queue = None;
                self.state.index.contended.remove(&ticket.resource);
            }
        }
        self.state.change_client(&ticket.owner, |client| client.tickets -= 1);
    }

    /// Notes that a request with this `priority` gets the lock before the attached waiters that
    /// arrived earlier, which are those with a ticket id below `arrival`.
    ///
    /// Each of those waiters counts how often it was overtaken, and eventually rises in priority.
    /// So a stream of requests with a high priority cannot starve it.
    pub(crate) fn overtake(&mut self, resource: &ResourceName, priority: u8, arrival: TicketId) {
        let Some(queue) = self.state.locks.get(resource).and_then(|lock| lock.queue.as_ref())
        else {
            return;
        };
        if !queue.has_had_priority && priority == 0 {
            return;
        }
        // The request that gets the lock was first in the queue. So every attached waiter that
        // arrived before it has a lower priority, and has just been overtaken.
        let behind: Vec<TicketId> =
            queue.attached.keys().map(|(_, id)| *id).filter(|id| *id < arrival).collect();
        for id in behind {
            self.age_ticket(id);
        }
    }

    /// Counts that a ticket was overtaken once more. After `overtaken_max` times, raises its
    /// priority by one and starts the count again.
    fn age_ticket(&mut self, id: TicketId) {
        let overtaken_max = self.state.limits.overtaken_max;
        let Some(slot) = self.state.tickets.get_mut(&id) else { return };
        let ticket = Arc::make_mut(slot);
        ticket.overtaken = ticket.overtaken.saturating_add(1);
        if ticket.overtaken < overtaken_max || ticket.priority == u8::MAX {
            return;
        }
        let before = ticket.clone();
        ticket.overtaken = 0;
        ticket.priority += 1;
        let after = ticket.clone();
        if let Some(queue) =
            self.state.locks.get_mut(&after.resource).and_then(|lock| lock.queue.as_mut())
        {
            queue.take(&before);
            queue.put(&after);
        }
    }

    /// Ends a ticket without a grant. The caller must then call `grant_waiters`, because the ticket
    /// may have blocked the waiters behind it.
    pub(crate) fn end_ticket(&mut self, ticket: &Arc<Ticket>, how: LeftHow) {
        self.leave_queue(ticket);
        self.state.metadata.remove(ticket.metadata.as_ref());
        self.state.principals.uncount(&ticket.owner, Used::ticket(ticket.metadata.as_ref()));
        self.take_off_lease(ticket.lease, Item::Ticket(ticket.id));
        if how == LeftHow::Cancelled {
            // Remember that the request was cancelled. Otherwise a delayed copy of it would join
            // the queue again, and get a lock that the client no longer wants.
            let id = ticket.request_id.as_ref();
            self.end_request(&ticket.owner, id, None, EndedHow::Cancelled);
        } else if let Some(id) = &ticket.request_id {
            self.forget_live(&ticket.owner, id);
        }
        self.emit(EventKind::Left {
            ticket: ticket.id,
            resource: ticket.resource.clone(),
            owner: ticket.owner.clone(),
            how,
        });
    }

    pub(crate) fn leave(&mut self, id: TicketId, attachment: u32, how: LeftHow) -> Outcome {
        // Normally only the attempt that is attached to a ticket can make it leave. But a policy
        // denies the request as a whole. So a denial removes the ticket even if a repeat has
        // attached since, or that repeat could still get the lock.
        let ends_all =
            how == LeftHow::Denied && self.state.head.command_version >= Command::SEVENTH;
        let attachment = match self.state.tickets.get(&id) {
            Some(ticket) if ends_all => ticket.attachment,
            _ => attachment,
        };
        match self.attached_as(id, attachment) {
            Ok(ticket) => {
                self.end_ticket(&ticket, how);
                self.grant_waiters(&ticket.resource);
                Outcome::Done { more: false }
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    pub(crate) fn detach(&mut self, id: TicketId, attachment: u32) -> Outcome {
        match self.attached_as(id, attachment) {
            Ok(ticket) => {
                self.set_attached(&ticket, false, attachment);
                self.grant_waiters(&ticket.resource);
                Outcome::Done { more: false }
            }
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Returns the ticket if `attachment` is still its latest attempt.
    ///
    /// Fails if the ticket is gone, or if a repeat has attached to it since. So a late timeout or
    /// hang-up of an earlier attempt cannot end the wait of the repeat.
    fn attached_as(&self, id: TicketId, attachment: u32) -> Result<Arc<Ticket>, Refusal> {
        let ticket = self.state.tickets.get(&id).ok_or(Refusal::NotWaiting)?;
        if ticket.attachment == attachment { Ok(ticket.clone()) } else { Err(Refusal::Void) }
    }

    /// Attaches a repeated request to its existing ticket, and grants the lock if it is the
    /// ticket's turn.
    ///
    /// If the ticket was detached and its wait has meanwhile become a deadlock, the ticket is
    /// removed and the request is refused.
    pub(crate) fn attach_again(&mut self, ticket: &Arc<Ticket>) -> Outcome {
        if !ticket.attached
            && let Some(cycle) = self.cycle_of_ticket(ticket)
        {
            self.end_ticket(ticket, LeftHow::Deadlock);
            self.grant_waiters(&ticket.resource);
            return Outcome::Refused(Refusal::WouldDeadlock { cycle });
        }
        let attachment = ticket.attachment.saturating_add(1);
        self.set_attached(ticket, true, attachment);
        self.grant_waiters(&ticket.resource);
        match self.state.tickets.contains(&ticket.id) {
            true => Outcome::Queued {
                ticket: ticket.id,
                attachment,
                lease: ticket.lease,
                queue_length: self.state.queue_len(&ticket.resource),
            },
            false => self.grant_of_ticket(ticket),
        }
    }

    /// The outcome for a ticket that `grant_waiters` has just taken out of the queue.
    ///
    /// We find the grant through the request id. It need not be the newest grant, because
    /// `grant_waiters` can grant to several shared waiters in a row.
    fn grant_of_ticket(&self, ticket: &Ticket) -> Outcome {
        let key = ticket.request_id.clone().map(|id| RequestKey::new(ticket.owner.clone(), id));
        let token = match key.and_then(|key| self.state.requests.get(&key)) {
            Some(Request::Live { got: Got::Grant(token), .. }) => *token,
            _ => return Outcome::Refused(Refusal::NotWaiting),
        };
        match (self.state.grants.get(&token), self.state.leases.get(&ticket.lease)) {
            (Some(grant), Some(lease)) => {
                Outcome::Granted { grant: grant.clone(), ttl_ms: lease.ttl_ms, repeat: true }
            }
            _ => Outcome::Refused(Refusal::NotWaiting),
        }
    }

    fn set_attached(&mut self, ticket: &Ticket, attached: bool, attachment: u32) {
        self.change_ticket(ticket, |ticket| {
            ticket.attached = attached;
            ticket.attachment = attachment;
            ticket.called &= attached;
        });
    }

    /// Applies `change` to the stored ticket, and moves the ticket to the place in its queue that
    /// matches its new state.
    pub(crate) fn change_ticket(&mut self, ticket: &Ticket, change: impl FnOnce(&mut Ticket)) {
        let Some(slot) = self.state.tickets.get_mut(&ticket.id) else { return };
        let changed = Arc::make_mut(slot);
        change(changed);
        let changed = changed.clone();
        if let Some(queue) =
            self.state.locks.get_mut(&ticket.resource).and_then(|lock| lock.queue.as_mut())
        {
            queue.take(ticket);
            queue.put(&changed);
        }
    }

    pub(crate) fn cancel_wait(&mut self, owner: &Owner, id: &RequestId) -> Outcome {
        let key = RequestKey::new(self.state.intern(owner), id.clone());
        let Some(Request::Live { got: Got::Ticket(ticket), .. }) = self.state.requests.get(&key)
        else {
            return Outcome::Refused(Refusal::NotWaiting);
        };
        let Some(ticket) = self.state.tickets.get(ticket).cloned() else {
            return Outcome::Refused(Refusal::NotWaiting);
        };
        self.end_ticket(&ticket, LeftHow::Cancelled);
        self.grant_waiters(&ticket.resource);
        Outcome::Done { more: false }
    }
}

impl State {
    /// Whether detached tickets count as waiters in deadlock detection. They do from command
    /// version 6 on. Older logs must replay with the rule under which they were written.
    pub(crate) fn counts_detached(&self) -> bool {
        self.head.command_version >= Command::SIXTH
    }

    /// The tickets of a lock that count as waiters in deadlock detection: all of them, or before
    /// command version 6 only the attached ones.
    pub(crate) fn waiters<'a>(&self, lock: &'a Lock) -> Option<&'a Tickets> {
        let queue = lock.queue.as_ref()?;
        Some(if self.counts_detached() { &queue.all } else { &queue.attached })
    }

    /// Whether later requests may pass a detached ticket with this mode and these permits.
    ///
    /// They may if the holders would admit the ticket: it cannot take the lock while it is
    /// detached, so the lock would stand idle. They may not if it conflicts with the holders, or
    /// overlapping readers could starve a writer.
    pub(crate) fn skips_detached(&self, lock: &Lock, mode: Mode, permits: Option<u16>) -> bool {
        match self.head.command_version {
            Command::SEVENTH.. => lock.admits(mode, permits),
            // Older logs must replay with the rules under which they were written. Version 6 skips
            // a detached ticket only if the lock is free, and earlier versions always do.
            Command::SIXTH => lock.holders.is_empty(),
            _ => true,
        }
    }

    /// The place of the ticket whose turn is next, which no later request may pass.
    ///
    /// That is the first ticket that is either attached, or detached and not skipped. Called
    /// tickets are left out, because they already count as holders.
    pub(crate) fn next_in_turn(&self, lock: &Lock) -> Option<QueueKey> {
        let queue = lock.queue.as_ref()?;
        let groups = queue.detached.iter();
        let blocking =
            groups.filter(|((mode, permits), _)| !self.skips_detached(lock, *mode, *permits));
        let first_of_each = blocking.filter_map(|(_, places)| places.first());
        first_of_each.chain(queue.attached.keys().next()).min().copied()
    }
}

impl Lock {
    /// The ticket that has waited longest.
    ///
    /// Ticket ids rise in order of arrival, and tickets of one priority are sorted by id. So it is
    /// enough to compare the first ticket of each priority.
    pub(crate) fn oldest_ticket(&self) -> Option<TicketId> {
        let all = &self.queue.as_ref()?.all;
        let firsts = std::iter::successors(all.keys().next(), |(Reverse(priority), _)| {
            Some(all.range((Reverse(priority.checked_sub(1)?), TicketId(0))..).next()?.0)
        });
        firsts.map(|(_, id)| *id).min()
    }
}

impl Queue {
    pub(crate) fn put(&mut self, ticket: &Ticket) {
        let key = queue_key(ticket);
        self.has_had_priority |= ticket.priority != 0;
        self.all.insert(key, ticket.mode);
        if ticket.called {
            self.called.insert(call_key(ticket));
        } else if ticket.attached {
            self.attached.insert(key, ticket.mode);
        } else {
            self.detached.entry((ticket.mode, ticket.permits)).or_default().insert(key);
        }
    }

    fn take(&mut self, ticket: &Ticket) {
        let key = queue_key(ticket);
        self.all.remove(&key);
        self.attached.remove(&key);
        self.called.remove(&call_key(ticket));
        if let Entry::Occupied(mut group) = self.detached.entry((ticket.mode, ticket.permits)) {
            group.get_mut().remove(&key);
            if group.get().is_empty() {
                group.remove();
            }
        }
    }
}
