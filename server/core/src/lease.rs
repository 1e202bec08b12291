//! Opens and ends leases, and tracks their *items*, which are their grants and their *tickets*
//! (places in the queues of locks).
//!
//! A *single* lease is opened by an acquire, has that one item, and ends with it. An *explicit*
//! lease is opened by a command of its own, and can have thousands of items. Removing all of them
//! in one command would delay other requests. So a large lease is first marked as *ending*, which
//! makes it unusable, and the leader proposes `Continue` commands until all its items are gone.

use crate::command::{Caller, EndedHow, LeftHow, OpenLease};
use crate::ids::LeaseId;
use crate::index::ByClientId;
use crate::machine::Step;
use crate::name::{Owner, ResourceName};
use crate::outcome::{Bound, EventKind, Outcome, Refusal};
use crate::principals::Used;
use crate::row::{EndedWhat, LostGrant};
use crate::state::{Content, Item, Lease};
use std::sync::Arc;

impl Step<'_> {
    pub(crate) fn open_lease(&mut self, request: &OpenLease) -> Outcome {
        if let Err(refusal) = self.check_open(request) {
            return Outcome::Refused(refusal);
        }
        let owner = self.state.intern(&request.owner);
        let mut lease = Lease {
            owner: owner.clone(),
            ttl_ms: request.ttl_ms,
            longest_ttl_ms: request.ttl_ms,
            opened_at_ms: self.now_ms(),
            content: Content::Many { grants: 0, tickets: 0 },
            extra: None,
        };
        if request.metadata.is_some() || request.address.is_some() {
            lease.extra_mut().address = request.address;
            lease.extra_mut().metadata = request.metadata.clone();
        }
        self.state.metadata.add(request.metadata.as_ref());
        self.state.principals.count(&owner, Used::lease(request.metadata.as_ref()));
        self.state.leases.insert(request.lease, lease);
        self.count_lease(&owner, None);
        self.state.index.put_lease(&owner, request.lease);
        self.emit(EventKind::LeaseOpened { lease: request.lease, owner, ttl_ms: request.ttl_ms });
        Outcome::LeaseOpened { ttl_ms: request.ttl_ms }
    }

    fn check_open(&self, request: &OpenLease) -> Result<(), Refusal> {
        let (state, limits) = (&*self.state, &self.state.limits);
        let full = |bound, max| Err(Refusal::Full { bound, max, queue_length: 0 });
        self.check_ttl(request.ttl_ms)?;
        // The id belongs to a lease that is open, or that has ended and is still remembered.
        if state.knows_lease(request.lease) {
            return Err(Refusal::Void);
        }
        if state.leases.len() as u64 >= limits.leases_max {
            return full(Bound::Leases, limits.leases_max);
        }
        if !state.has_room_for(request.metadata.as_ref()) {
            return full(Bound::Metadata, limits.metadata_bytes_max);
        }
        Ok(())
    }

    pub(crate) fn end_lease(&mut self, id: LeaseId, caller: &Caller) -> Outcome {
        match self.state.live_lease(id) {
            Ok(lease) if !caller.is(&lease.owner) => Outcome::Refused(Refusal::NotOwner),
            Ok(_) => self.end_all(&[id], EndedHow::Released),
            Err(refusal) => Outcome::Refused(refusal),
        }
    }

    pub(crate) fn continue_ending(&mut self, id: LeaseId) -> Outcome {
        let Some(how) = self.state.leases.get(&id).and_then(Lease::ending) else {
            return Outcome::Refused(Refusal::Void);
        };
        self.end_all(&[id], how)
    }

    /// Ends leases with their grants and tickets, but removes at most `piece_max` of those, so that
    /// one command does not delay others. The outcome tells whether more remain.
    ///
    /// The freed locks go to their waiters only after all removals, in the order in which the
    /// grants were removed. Otherwise a lock that the first lease frees could be granted to a
    /// ticket of the second lease, which is about to end too.
    pub(crate) fn end_all(&mut self, leases: &[LeaseId], how: EndedHow) -> Outcome {
        let mut budget = self.state.limits.piece_max.max(1) as usize;
        let mut touched = Vec::new();
        let mut more = false;
        for id in leases {
            more |= !self.end_within(*id, how, &mut budget, &mut touched);
        }
        for resource in &touched {
            self.grant_waiters(resource);
        }
        Outcome::Done { more }
    }

    /// Ends one lease, and returns whether it is completely gone.
    ///
    /// Removes at most `budget` of its grants and tickets, subtracts them from `budget`, and adds
    /// their resources to `touched`. If some remain, the lease is marked as ending, and from then
    /// on gets no renewals and no new grants or tickets.
    pub(crate) fn end_within(
        &mut self,
        id: LeaseId,
        how: EndedHow,
        budget: &mut usize,
        touched: &mut Vec<ResourceName>,
    ) -> bool {
        let Some(content) = self.state.leases.get(&id).map(|lease| lease.content) else {
            return true;
        };
        let items = match content {
            Content::Single(item) if *budget > 0 => vec![item],
            Content::Single(_) => Vec::new(),
            Content::Many { .. } => self.items_of(id, *budget),
        };
        if !content.is_covered_by(&items) {
            self.mark_ending(id, how);
        }
        *budget -= items.len();
        touched.extend(items.iter().filter_map(|item| self.end_item(*item, how)));
        self.close_if_empty(id, how)
    }

    fn mark_ending(&mut self, id: LeaseId, how: EndedHow) {
        if let Some(lease) = self.state.leases.get_mut(&id).filter(|lease| lease.ending().is_none())
        {
            lease.extra_mut().ending = Some(how);
            self.state.ending.insert(id);
            self.emit(EventKind::Ending { lease: id });
        }
    }

    fn items_of(&self, id: LeaseId, at_most: usize) -> Vec<Item> {
        let first = (id, Item::Ticket(crate::ids::TicketId(0)));
        let from = std::ops::Bound::Included(&first);
        let of_lease = self.state.on_lease.range_from(from).map(|(key, ())| *key);
        of_lease.take_while(|(lease, _)| *lease == id).take(at_most).map(|(_, item)| item).collect()
    }

    fn end_item(&mut self, item: Item, how: EndedHow) -> Option<ResourceName> {
        match item {
            Item::Ticket(ticket) => {
                let ticket = self.state.tickets.get(&ticket)?.clone();
                self.end_ticket(&ticket, LeftHow::LeaseEnded);
                Some(ticket.resource.clone())
            }
            Item::Grant(token) => {
                let grant = self.state.grants.get(&token)?.clone();
                self.end_grant(&grant, how);
                Some(grant.resource.clone())
            }
        }
    }

    fn close_if_empty(&mut self, id: LeaseId, how: EndedHow) -> bool {
        match self.state.leases.get(&id).map(|lease| lease.content) {
            Some(Content::Many { grants: 0, tickets: 0 }) => {
                self.close(id, how);
                true
            }
            Some(_) => false,
            None => {
                self.state.ending.remove(&id);
                true
            }
        }
    }

    fn close(&mut self, id: LeaseId, how: EndedHow) {
        self.state.ending.remove(&id);
        let Some(lease) = self.drop_lease(id) else { return };
        self.remember_ended(how, EndedWhat::Lease { id });
        self.emit(EventKind::LeaseEnded { lease: id, owner: lease.owner, how });
    }

    fn drop_lease(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.state.leases.remove(&id)?;
        let metadata = lease.extra.as_ref().and_then(|extra| extra.metadata.as_ref());
        self.state.metadata.remove(metadata);
        self.state.principals.uncount(&lease.owner, Used::lease(metadata));
        self.uncount_lease(&lease.owner, lease.content);
        match lease.content {
            Content::Single(item) => self.state.index.take(&lease.owner, item, true),
            Content::Many { .. } => self.state.index.take_lease(&lease.owner, id),
        }
        Some(lease)
    }

    /// Adds a new lease to its owner's counts. If it is a single lease that is opened with a grant
    /// as its `item`, that grant is counted too.
    pub(crate) fn count_lease(&mut self, owner: &Arc<Owner>, item: Option<Item>) {
        let granted = u32::from(matches!(item, Some(Item::Grant(_))));
        let first = self.state.change_client(owner, |client| {
            client.leases += 1;
            client.grants += granted;
            client.leases == 1
        });
        if first {
            self.state.index.owners.insert(ByClientId(owner.clone()), ());
        }
    }

    fn uncount_lease(&mut self, owner: &Arc<Owner>, content: Content) {
        let granted = u32::from(matches!(content, Content::Single(Item::Grant(_))));
        let last = self.state.change_client(owner, |client| {
            client.leases -= 1;
            client.grants -= granted;
            client.leases == 0
        });
        if last {
            self.state.index.owners.remove(&ByClientId(owner.clone()));
        }
    }

    pub(crate) fn attach_to_lease(&mut self, id: LeaseId, item: Item) {
        if let Some(lease) = self.state.leases.get_mut(&id) {
            lease.content.count(item, 1);
            let owner = lease.owner.clone();
            self.state.on_lease.insert((id, item), ());
            self.state.index.put(&owner, item, false);
            if matches!(item, Item::Grant(_)) {
                self.state.change_client(&owner, |client| client.grants += 1);
            }
        }
    }

    /// Removes a grant or ticket from its lease. A single lease has no other item, so it ends too.
    pub(crate) fn take_off_lease(&mut self, id: LeaseId, item: Item) {
        let Some(lease) = self.state.leases.get_mut(&id) else { return };
        if lease.single() {
            self.drop_lease(id);
            self.state.ending.remove(&id);
        } else {
            lease.content.count(item, -1);
            let owner = lease.owner.clone();
            self.state.on_lease.remove(&(id, item));
            self.state.index.take(&owner, item, false);
            if matches!(item, Item::Grant(_)) {
                self.state.change_client(&owner, |client| client.grants -= 1);
            }
        }
    }

    /// Replaces a ticket on its lease by the grant that it has become. Returns the lease's TTL, and
    /// whether the lease is single.
    pub(crate) fn swap_on_lease(&mut self, id: LeaseId, ticket: Item, grant: Item) -> (u64, bool) {
        let Some(lease) = self.state.leases.get_mut(&id) else { return (0, false) };
        let (ttl_ms, single, owner) = (lease.ttl_ms, lease.single(), lease.owner.clone());
        if single {
            lease.content = Content::Single(grant);
        } else {
            lease.content.count(ticket, -1);
            lease.content.count(grant, 1);
            self.state.on_lease.remove(&(id, ticket));
            self.state.on_lease.insert((id, grant), ());
        }
        self.state.index.take(&owner, ticket, single);
        self.state.index.put(&owner, grant, single);
        self.state.change_client(&owner, |client| client.grants += 1);
        (ttl_ms, single)
    }
}

impl crate::state::State {
    /// Whether a live lease, or an ended one that is still remembered, has this id.
    ///
    /// Callers refuse to open a lease with such an id. Ids are random, so that happens only through
    /// a bug in the proposer.
    pub(crate) fn knows_lease(&self, id: LeaseId) -> bool {
        self.leases.contains(&id) || self.ended_leases.contains(&id)
    }

    /// The grants that were taken from this lease while it lived on, and that renewals still have
    /// to report to the client.
    pub(crate) fn lost_on(&self, id: LeaseId) -> &[LostGrant] {
        let extra = self.leases.get(&id).and_then(|lease| lease.extra.as_deref());
        extra.map_or(&[], |extra| &extra.lost)
    }

    /// Returns the lease if it is live. A lease that is partly ended counts as ended.
    ///
    /// Otherwise the refusal tells how the lease ended, or that it is unknown if its end is no
    /// longer remembered.
    pub(crate) fn live_lease(&self, id: LeaseId) -> Result<&Lease, Refusal> {
        let Some(lease) = self.leases.get(&id) else {
            let row = self.ended_leases.get(&id).and_then(|seq| self.ended.get(seq));
            let row = row.ok_or(Refusal::LeaseUnknown)?;
            return Err(Refusal::LeaseEnded {
                how: Some(row.how),
                ended_at_ms: Some(row.ended_at_ms),
            });
        };
        match lease.ending() {
            None => Ok(lease),
            how => Err(Refusal::LeaseEnded { how, ended_at_ms: Some(self.head.at_ms) }),
        }
    }
}

impl Content {
    /// Whether `items`, which were taken from this lease, are all of its grants and tickets.
    fn is_covered_by(self, items: &[Item]) -> bool {
        let all = match self {
            Self::Single(_) => 1,
            Self::Many { grants, tickets } => grants as usize + tickets as usize,
        };
        items.len() >= all
    }

    fn count(&mut self, item: Item, by: i32) {
        let Self::Many { grants, tickets } = self else { return };
        let counter = match item {
            Item::Grant(_) => grants,
            Item::Ticket(_) => tickets,
        };
        *counter = counter.saturating_add_signed(by);
    }
}
