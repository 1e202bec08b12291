//! Deadlock detection: finds a cycle in the wait-for graph.
//!
//! The nodes of the graph are leases. A *ticket* is a waiter's place in a lock's queue. Its request
//! may *declare* grants, which means that it lists them in `holding` as locks that the client holds
//! meanwhile. A waiting ticket blocks its own lease, and the leases of its declared grants, which
//! it stores as `behalf`. From these leases, the ticket makes an edge to the lease of every
//! incompatible holder of its resource, and of every incompatible ticket ahead of it in the queue.
//!
//! A wait for a permit of a semaphore has no edge to the other shared holders. It needs any one of
//! them to end, and not all, so such edges would refuse waits that can succeed.
//!
//! Source: the wait-for graph of database lock managers (Gray and Reuter 1993).

use crate::command::{Acquire, Basis, Command, Mode};
use crate::ids::{LeaseId, TicketId};
use crate::machine::Step;
use crate::name::{Owner, ResourceName};
use crate::outcome::{CycleStep, Grant};
use crate::queue::queue_key;
use crate::row::Ticket;
use crate::state::{Content, Item, Lease, QueueKey, State};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

impl Step<'_> {
    /// The deadlock cycle that this request would close if it joined the queue, if any.
    pub(crate) fn cycle_of(&self, request: &Acquire) -> Option<Vec<CycleStep>> {
        let mut own: BTreeSet<LeaseId> =
            self.behalf_of(request).iter().flat_map(|ids| ids.iter().copied()).collect();
        if let Basis::Explicit { lease } = request.basis {
            own.insert(lease);
        }
        let owner = self.state.intern(&request.owner);
        // A client that holds all permits of a semaphore itself would wait for itself.
        if self.state.holds_all_permits(request) {
            return Some(vec![CycleStep { owner, resource: request.resource.clone() }]);
        }
        // The place that the request would get: behind all waiters of its own or a higher priority.
        let key = (Reverse(request.priority), TicketId(u64::MAX));
        let wait = Wait {
            owner: &owner,
            resource: &request.resource,
            mode: request.mode,
            key,
            from: None,
        };
        self.state.find_cycle_of(&own, wait)
    }

    /// The deadlock cycle that a detached ticket is part of, if any. A ticket is *detached* while
    /// its client has no open request for it.
    ///
    /// This is checked when the ticket's client returns. The wait closed no cycle when it was
    /// queued, but the lock may since have been granted past the detached ticket, to a client that
    /// waits for the ticket's owner.
    pub(crate) fn cycle_of_ticket(&self, ticket: &Ticket) -> Option<Vec<CycleStep>> {
        let mut own: BTreeSet<LeaseId> =
            ticket.behalf.iter().flat_map(|ids| ids.iter().copied()).collect();
        own.insert(ticket.lease);
        self.state.find_cycle_of(&own, Wait::of(ticket, None))
    }

    /// The leases of the grants that the request declares to hold, or `None` if there are none. The
    /// request's wait blocks these leases too.
    pub(crate) fn behalf_of(&self, request: &Acquire) -> Option<Arc<[LeaseId]>> {
        let held = self.state.declared_grants(request).map(|grant| grant.lease);
        let leases: BTreeSet<LeaseId> = held.collect();
        (!leases.is_empty()).then(|| leases.into_iter().collect())
    }
}

/// A wait that the search has to follow: an existing ticket, or the new request.
///
/// `from` is the lease that this wait blocks, as an index into the search's list of `Reached`
/// leases. It is `None` for the wait at which the search starts.
#[derive(Clone, Copy)]
struct Wait<'a> {
    owner: &'a Arc<Owner>,
    resource: &'a ResourceName,
    mode: Mode,
    key: QueueKey,
    from: Option<usize>,
}

/// A lease that the search has reached, and the wait that is blocked by that lease.
struct Reached<'a> {
    lease: LeaseId,
    through: Wait<'a>,
}

impl<'a> Wait<'a> {
    fn of(ticket: &'a Ticket, from: Option<usize>) -> Self {
        Self {
            owner: &ticket.owner,
            resource: &ticket.resource,
            mode: ticket.mode,
            key: queue_key(ticket),
            from,
        }
    }

    /// Whether this wait is queued behind `other` and conflicts with it.
    fn is_behind(&self, other: &Wait<'_>) -> bool {
        self.resource == other.resource && self.key > other.key && conflicts(self.mode, other.mode)
    }
}

fn conflicts(one: Mode, other: Mode) -> bool {
    one == Mode::Exclusive || other == Mode::Exclusive
}

impl State {
    /// The grants that the request declares in `holding`. Entries that are not live grants of the
    /// request's own owner are ignored.
    pub(crate) fn declared_grants<'a>(
        &'a self,
        request: &'a Acquire,
    ) -> impl Iterator<Item = &'a Arc<Grant>> {
        request.holding.iter().filter_map(|holding| {
            let grant = self.grants.get(&holding.token)?;
            (grant.resource == holding.resource && *grant.owner == request.owner).then_some(grant)
        })
    }

    /// Searches for a cycle through the wait `new`, which blocks the leases in `own`.
    ///
    /// There can be none if nobody waits for the new waiter, that is, if it has no lease in `own`
    /// and no ticket is queued behind it.
    fn find_cycle_of<'a>(
        &'a self,
        own: &BTreeSet<LeaseId>,
        new: Wait<'a>,
    ) -> Option<Vec<CycleStep>> {
        if own.is_empty() && !self.goes_before_others(&new) {
            return None;
        }
        self.find_cycle(|lease| own.contains(&lease), new)
    }

    /// The deadlock cycle through the owner's `ticket`, or without a ticket the cycle that a new
    /// exclusive wait would close.
    ///
    /// Unlike an acquire, this assumes that the wait blocks all of the owner's grants, whether it
    /// has declared them or not. It only explains a client's position, and refuses nothing.
    pub(crate) fn cycle_if_waiting(
        &self,
        owner: &Arc<Owner>,
        resource: &ResourceName,
        ticket: Option<&Ticket>,
    ) -> Option<Vec<CycleStep>> {
        let key = (Reverse(0), TicketId(u64::MAX));
        let new = Wait { owner, resource, mode: Mode::Exclusive, key, from: None };
        let wait = ticket.map_or(new, |ticket| Wait::of(ticket, None));
        // Count only the owner's leases that hold a grant. A lease that only waits may belong to
        // another thread of the client, which this wait does not block.
        let holds = |lease: &Lease| match lease.content {
            Content::Single(item) => matches!(item, Item::Grant(_)),
            Content::Many { grants, .. } => grants > 0,
        };
        let own =
            |id| self.leases.get(&id).is_some_and(|lease| *lease.owner == **owner && holds(lease));
        self.find_cycle(own, wait)
    }

    /// Searches the wait-for graph for a path from the wait `new` back to itself, or to a lease for
    /// which `own` is true. Returns the waits on that path.
    ///
    /// The search is breadth first, so the cycle is a shortest one. It visits holders by token and
    /// waiters in queue order, so all nodes get the same result. After `walk_max` steps it gives up
    /// and reports no cycle, which bounds the work for one command.
    fn find_cycle<'a>(
        &'a self,
        own: impl Fn(LeaseId) -> bool,
        new: Wait<'a>,
    ) -> Option<Vec<CycleStep>> {
        let mut steps_left = self.limits.walk_max as usize;
        let mut seen = BTreeSet::new();
        let mut reached: Vec<Reached<'a>> = Vec::new();
        // An exclusive wait has edges to all holders and all earlier tickets of its resource. Once
        // we have followed those, no other wait for that resource needs to visit them again.
        // Without this shortcut, one long queue would use up the steps.
        //
        // Before command version 6 every visit took a step. Old logs must give up at the same point
        // as they did then, so the shortcut is off for them.
        let skips_visited = self.head.command_version >= Command::SIXTH;
        let mut visited_up_to: BTreeMap<&ResourceName, QueueKey> = BTreeMap::new();
        let mut waits = vec![new];
        let mut next = 0;
        loop {
            for wait in waits.drain(..) {
                // The new wait is not in its queue yet, so `blocking` cannot find it. Check here
                // whether this wait would be stuck behind it, which closes a cycle.
                if wait.from.is_some() && wait.is_behind(&new) {
                    return Some(path(&reached, wait));
                }
                let visited = visited_up_to.get(wait.resource).copied();
                if visited >= Some(wait.key) {
                    continue;
                }
                if skips_visited && wait.mode == Mode::Exclusive {
                    visited_up_to.insert(wait.resource, wait.key);
                }
                for lease in self.blocking(wait, visited) {
                    steps_left = steps_left.checked_sub(1)?;
                    let Some(lease) = lease else { continue };
                    if own(lease) {
                        return Some(path(&reached, wait));
                    }
                    if seen.insert(lease) {
                        reached.push(Reached { lease, through: wait });
                    }
                }
            }
            let here = reached.get(next)?.lease;
            for ticket in self.waits_of(here) {
                steps_left = steps_left.checked_sub(1)?;
                if ticket.attached || self.counts_detached() {
                    waits.push(Wait::of(ticket, Some(next)));
                }
            }
            next += 1;
        }
    }

    /// Whether the new wait's priority puts it ahead of existing waiters.
    fn goes_before_others(&self, new: &Wait<'_>) -> bool {
        let waiters = self.locks.get(new.resource).and_then(|lock| self.waiters(lock));
        waiters.is_some_and(|waiters| {
            waiters.range((Bound::Excluded(new.key), Bound::Unbounded)).next().is_some()
        })
    }

    /// The leases that block `wait`: those of the conflicting holders, then those of the
    /// conflicting tickets ahead of it.
    ///
    /// A ticket that does not conflict yields `None`, so that the caller still counts a step for
    /// it. If `visited` is set, the search has already seen the holders and the tickets before that
    /// place, and they are left out.
    fn blocking<'a>(
        &'a self,
        wait: Wait<'a>,
        visited: Option<QueueKey>,
    ) -> impl Iterator<Item = Option<LeaseId>> + use<'a> {
        let lock = self.locks.get(wait.resource);
        let held = lock.filter(|lock| visited.is_none() && !lock.is_compatible_with(wait.mode));
        let holders = held.into_iter().flat_map(|lock| lock.holders.iter());
        let waiters = lock.and_then(|lock| self.waiters(lock));
        let places = (visited.map_or(Bound::Unbounded, Bound::Included), Bound::Excluded(wait.key));
        let earlier = waiters.into_iter().flat_map(move |waiters| waiters.range(places));
        let tickets = earlier.map(move |((_, id), other)| {
            if !conflicts(wait.mode, *other) {
                return None;
            }
            self.tickets.get(id).map(|ticket| ticket.lease)
        });
        holders.map(|token| self.grants.get(&token).map(|grant| grant.lease)).chain(tickets)
    }

    /// The tickets that a lease's owner is waiting on: those on the lease itself, and those whose
    /// requests declared a grant of this lease.
    fn waits_of(&self, lease: LeaseId) -> impl Iterator<Item = &Ticket> {
        let single = match self.leases.get(&lease).map(|lease| lease.content) {
            Some(Content::Single(Item::Ticket(id))) => Some(id),
            _ => None,
        };
        let first = (lease, Item::Ticket(TicketId(0)));
        let last = (lease, Item::Ticket(TicketId(u64::MAX)));
        let on_lease = self.on_lease.range(first..=last).filter_map(|((_, item), ())| match item {
            Item::Ticket(id) => Some(*id),
            Item::Grant(_) => None,
        });
        let behalf = self.on_behalf.range((lease, TicketId(0))..=(lease, TicketId(u64::MAX)));
        let ids = single.into_iter().chain(on_lease).chain(behalf.map(|((_, id), ())| *id));
        ids.filter_map(|id| self.tickets.get(&id)).map(|ticket| &**ticket)
    }
}

fn path(reached: &[Reached<'_>], last: Wait<'_>) -> Vec<CycleStep> {
    let mut steps = Vec::new();
    let mut at = Some(last);
    while let Some(wait) = at {
        steps.push(CycleStep { owner: wait.owner.clone(), resource: wait.resource.clone() });
        at = wait.from.and_then(|from| reached.get(from)).map(|here| here.through);
    }
    steps.reverse();
    steps
}
