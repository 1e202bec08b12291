//! Checks the invariants of the state by a full scan. Property tests, fault tests and debug builds
//! all run this check.
//!
//! A *ticket* is a waiter's place in a lock's queue. It is *attached* while a connected request
//! waits on it, and *detached* otherwise. It is *called* if its turn has come but its policies must
//! be evaluated again, and it counts as a holder meanwhile. The holders *admit* a ticket if it
//! could hold the lock beside them.

use crate::command::Mode;
use crate::ids::{LeaseId, TicketId, Token};
use crate::index::ByClientId;
use crate::machine::LockTable;
use crate::name::{Owner, RequestId, ResourceName};
use crate::principals::{MetadataTotal, Principals, Used};
use crate::queue::{call_key, queue_key};
use crate::row::{Got, Ticket};
use crate::semaphore::Slots;
use crate::state::{Content, Item, Lease, Lock, Request, RequestKey};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// A client's counts, recomputed by a full scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ClientCounts {
    leases: u32,
    grants: u32,
    tickets: u32,
    requests: u32,
    ended: usize,
}

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Breach {
    /// The resource has an exclusive holder together with another holder, or is marked as shared
    /// despite an exclusive holder.
    TwoHolders(ResourceName),
    /// The semaphore slot of this grant is not below its `permits`, or another holder has it too.
    WrongSlot(Token),
    /// The state has an entry for a lock without holders and waiters, or the lock's queue is empty
    /// or inconsistent.
    IdleLock(ResourceName),
    /// A grant and its lock, lease or request do not refer to each other.
    LooseGrant(Token),
    /// A ticket and its lock, lease or request do not refer to each other.
    LooseTicket(TicketId),
    /// This ticket still waits, although it is attached, it is its turn, and the holders admit it.
    Sleeper(TicketId),
    /// The lock is reserved for this called ticket, but the ticket could not be granted: it
    /// conflicts with the holders, or there is no room for it.
    WrongCall(TicketId),
    /// A lease's counts of grants and tickets are wrong, or the lease and the set of ending leases
    /// disagree on whether it is ending.
    WrongLease(LeaseId),
    /// A client's counts are wrong.
    WrongClient(String),
    /// A counter disagrees with the state.
    Counter(&'static str),
    /// An index has a missing or a surplus entry.
    Index(&'static str),
    /// The stored total of metadata bytes differs from the sum over all grants, tickets and leases.
    Metadata,
    /// A job's runs are out of order or too many, or its live run has no grant.
    WrongJob(ResourceName),
    /// The run with this token has begun although an earlier run of its period had succeeded.
    RanAgain(Token),
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl LockTable {
    /// Scans the whole state and returns the broken invariants.
    #[must_use]
    pub fn sound(&self) -> Vec<Breach> {
        let mut found = Vec::new();
        self.check_locks(&mut found);
        self.check_grants(&mut found);
        self.check_slots(&mut found);
        self.check_tickets(&mut found);
        self.check_leases(&mut found);
        self.check_clients(&mut found);
        self.check_bounds(&mut found);
        self.check_index(&mut found);
        self.check_jobs(&mut found);
        found
    }

    fn check_jobs(&self, found: &mut Vec<Breach>) {
        for job in self.state.jobs.iter() {
            if !self.state.fits(job) {
                found.push(Breach::WrongJob(job.resource.clone()));
            }
            let mut succeeded = BTreeSet::new();
            for run in job.runs.iter().filter(|run| run.period.is_some()) {
                if succeeded.contains(&run.period) {
                    found.push(Breach::RanAgain(run.token));
                }
                succeeded.extend(run.is_good().then_some(&run.period));
            }
        }
        if !self.state.jobs.is_sound() {
            found.push(Breach::Index("jobs"));
        }
    }

    fn check_locks(&self, found: &mut Vec<Breach>) {
        for (name, lock) in self.state.locks.iter() {
            if lock.is_idle() {
                found.push(Breach::IdleLock(name.clone()));
            }
            let grants: Vec<_> =
                lock.holders.iter().map(|token| (token, self.state.grants.get(&token))).collect();
            let exclusive =
                grants.iter().filter(|(_, g)| g.is_some_and(|g| g.mode == Mode::Exclusive)).count();
            if exclusive > 1
                || (exclusive == 1 && grants.len() > 1)
                || (exclusive == 1 && lock.shared)
            {
                found.push(Breach::TwoHolders(name.clone()));
            }
            for (token, grant) in grants {
                if grant.is_none_or(|grant| grant.resource != *name) {
                    found.push(Breach::LooseGrant(token));
                }
            }
            self.check_queue(name, lock, found);
        }
    }

    fn check_queue(&self, name: &ResourceName, lock: &Lock, found: &mut Vec<Breach>) {
        let Some(queue) = &lock.queue else { return };
        // Each ticket must agree with its entry, and be in exactly those of the queue's `called`,
        // `attached` and `detached` that its flags imply.
        for (key, mode) in &queue.all {
            let known = self.state.tickets.get(&key.1).is_some_and(|ticket| {
                let group = queue.detached.get(&(ticket.mode, ticket.permits));
                queue_key(ticket) == *key
                    && ticket.mode == *mode
                    && ticket.resource == *name
                    && ticket.called == queue.called.contains(&call_key(ticket))
                    && (ticket.attached && !ticket.called) == queue.attached.contains_key(key)
                    && ticket.attached != group.is_some_and(|places| places.contains(key))
            });
            if !known {
                found.push(Breach::LooseTicket(key.1));
            }
        }
        for (holders_max, id) in &queue.called {
            let fits = |ticket: &Arc<Ticket>| ticket.called && lock.is_compatible_with(ticket.mode);
            let has_room = lock.holders.len() + queue.called.len() <= *holders_max;
            if !has_room || !self.state.tickets.get(id).is_some_and(fits) {
                found.push(Breach::WrongCall(*id));
            }
        }
        let mut places = queue.attached.keys().chain(queue.detached.values().flatten());
        if places.any(|key| !queue.all.contains_key(key)) || queue.all.is_empty() {
            found.push(Breach::IdleLock(name.clone()));
        }
        if let Some((_, id)) = self.state.next_in_turn(lock)
            && let Some(ticket) = self.state.tickets.get(&id)
            && ticket.attached
            && lock.admits(ticket.mode, ticket.permits)
        {
            found.push(Breach::Sleeper(id));
        }
    }

    fn check_grants(&self, found: &mut Vec<Breach>) {
        for (token, grant) in self.state.grants.iter() {
            let held = self
                .state
                .locks
                .get(&grant.resource)
                .is_some_and(|lock| lock.holders.contains(*token));
            let leased = self.is_on_lease(grant.lease, Item::Grant(*token), &grant.owner);
            let remembered =
                self.is_live(&grant.owner, grant.request_id.as_ref(), Got::Grant(*token));
            if !held || !leased || !remembered || token.0 > self.state.head.last_token {
                found.push(Breach::LooseGrant(*token));
            }
        }
        if self.state.head.last_token >= Token::LIMIT {
            found.push(Breach::Counter("token"));
        }
    }

    fn check_slots(&self, found: &mut Vec<Breach>) {
        let mut slots = Slots::default();
        for grant in self.grants() {
            if !slots.fits(grant) {
                found.push(Breach::WrongSlot(grant.token));
            }
            slots.take(grant);
        }
        if slots != self.state.slots {
            found.push(Breach::Index("slots"));
        }
    }

    fn check_tickets(&self, found: &mut Vec<Breach>) {
        for (id, ticket) in self.state.tickets.iter() {
            let queue = self.state.locks.get(&ticket.resource).and_then(|lock| lock.queue.as_ref());
            let queued = queue.is_some_and(|queue| queue.all.contains_key(&queue_key(ticket)));
            let leased = self.is_on_lease(ticket.lease, Item::Ticket(*id), &ticket.owner);
            let remembered =
                self.is_live(&ticket.owner, ticket.request_id.as_ref(), Got::Ticket(*id));
            if !queued || !leased || !remembered || id.0 > self.state.head.last_ticket {
                found.push(Breach::LooseTicket(*id));
            }
        }
        for ((_, id), ()) in self.state.on_behalf.iter() {
            if !self.state.tickets.contains(id) {
                found.push(Breach::LooseTicket(*id));
            }
        }
    }

    fn is_on_lease(&self, id: LeaseId, item: Item, owner: &Owner) -> bool {
        self.state.leases.get(&id).filter(|lease| *lease.owner == *owner).is_some_and(|lease| {
            match lease.content {
                Content::Single(one) => one == item,
                Content::Many { .. } => self.state.on_lease.contains(&(id, item)),
            }
        })
    }

    /// Whether the request id `id` refers to the ticket or grant `is`, so that a repeat would find
    /// it. True if the request has no id.
    fn is_live(&self, owner: &Arc<Owner>, id: Option<&RequestId>, is: Got) -> bool {
        let Some(id) = id else { return true };
        let key = RequestKey::new(owner.clone(), id.clone());
        matches!(self.state.requests.get(&key), Some(Request::Live { got, .. }) if *got == is)
    }

    fn check_leases(&self, found: &mut Vec<Breach>) {
        let mut on_leases = 0;
        for (id, lease) in self.state.leases.iter() {
            if lease.ending().is_some() != self.state.ending.contains(id) {
                found.push(Breach::WrongLease(*id));
            }
            let Content::Many { grants, tickets } = lease.content else { continue };
            let from = (*id, Item::Ticket(TicketId(0)));
            let to = (*id, Item::Grant(Token(u64::MAX)));
            let items: Vec<Item> =
                self.state.on_lease.range(from..=to).map(|((_, item), ())| *item).collect();
            on_leases += items.len();
            let held = items.iter().filter(|item| matches!(item, Item::Grant(_))).count();
            if held != grants as usize || items.len() - held != tickets as usize {
                found.push(Breach::WrongLease(*id));
            }
            for item in items {
                match item {
                    Item::Grant(token) if !self.state.grants.contains(&token) => {
                        found.push(Breach::LooseGrant(token))
                    }
                    Item::Ticket(id) if !self.state.tickets.contains(&id) => {
                        found.push(Breach::LooseTicket(id))
                    }
                    _ => {}
                }
            }
        }
        if on_leases != self.state.on_lease.len() {
            found.push(Breach::Counter("items on leases"));
        }
    }

    fn check_clients(&self, found: &mut Vec<Breach>) {
        let mut clients = self.recount();
        for (owner, client) in self.state.clients.iter() {
            let counted = clients.remove(owner).unwrap_or_default();
            let stored = ClientCounts {
                leases: client.leases,
                grants: client.grants,
                tickets: client.tickets,
                requests: client.requests,
                ended: client.ended.len(),
            };
            if client.is_idle() || stored != counted {
                found.push(Breach::WrongClient(owner.client.to_string()));
            }
        }
        found.extend(clients.keys().map(|owner| Breach::WrongClient(owner.client.to_string())));
    }

    fn recount(&self) -> BTreeMap<Arc<Owner>, ClientCounts> {
        let mut clients = BTreeMap::<_, ClientCounts>::new();
        for (_, lease) in self.state.leases.iter() {
            clients.entry(lease.owner.clone()).or_default().leases += 1;
        }
        for (_, grant) in self.state.grants.iter() {
            clients.entry(grant.owner.clone()).or_default().grants += 1;
        }
        for (_, ticket) in self.state.tickets.iter() {
            clients.entry(ticket.owner.clone()).or_default().tickets += 1;
        }
        for (key, request) in self.state.requests.iter() {
            let counts = clients.entry(key.owner.clone()).or_default();
            match request {
                Request::Live { .. } => counts.requests += 1,
                Request::Ended(_) => counts.ended += 1,
            }
        }
        clients
    }

    /// Checks that the secondary indexes match the state. It looks up every entry that they should
    /// have, and then compares their sizes, which rules out surplus entries.
    fn check_index(&self, found: &mut Vec<Breach>) {
        let (state, index) = (&self.state, &self.state.index);
        let single = |lease| state.leases.get(&lease).is_some_and(Lease::single);
        let grants = state.grants.iter().all(|(token, grant)| {
            index.has(&grant.owner, Item::Grant(*token), single(grant.lease))
        });
        let tickets = state
            .tickets
            .iter()
            .all(|(id, ticket)| index.has(&ticket.owner, Item::Ticket(*id), single(ticket.lease)));
        let many = || state.leases.iter().filter(|(_, lease)| !lease.single());
        let leases = many().all(|(id, lease)| index.has_lease(&lease.owner, *id));
        let owners: BTreeSet<ByClientId> =
            state.leases.iter().map(|(_, lease)| ByClientId(lease.owner.clone())).collect();
        let queues = || state.locks.iter().filter(|(_, lock)| lock.queue.is_some());
        let contended = queues().all(|(name, _)| index.contended.contains(name));
        let known = owners.iter().all(|owner| index.owners.contains(owner));
        let mut winners = BTreeMap::<_, usize>::new();
        for grant in self.grants().filter(|grant| grant.is_elected()) {
            *winners.entry(&grant.resource).or_default() += 1;
        }
        let elections = winners.iter().all(|(name, len)| index.elections.get(*name) == Some(len));
        let wanted = [
            ("things", grants && tickets, state.grants.len() + state.tickets.len()),
            ("leases", leases, many().count()),
            ("opened", leases, many().count()),
            ("owners", known, owners.len()),
            ("contended", contended, queues().count()),
            ("elections", elections, winners.len()),
        ];
        for ((what, is_whole, len), actual) in wanted.into_iter().zip(index.lens()) {
            if !is_whole || len != actual {
                found.push(Breach::Index(what));
            }
        }
    }

    fn recount_principals(&self) -> Principals {
        let mut counted = Principals::default();
        for grant in self.grants() {
            counted.count(&grant.owner, Used::grant(grant.metadata.as_ref()));
        }
        for ticket in self.tickets() {
            counted.count(&ticket.owner, Used::ticket(ticket.metadata.as_ref()));
        }
        for (_, lease) in self.state.leases.iter() {
            counted.count(&lease.owner, Used::lease(lease.metadata().as_ref()));
        }
        for job in self.state.jobs.iter() {
            counted.count_of(&job.principal, job.used());
        }
        counted
    }

    fn check_bounds(&self, found: &mut Vec<Breach>) {
        let state = &self.state;
        let held = state.grants.iter().map(|(_, grant)| &grant.metadata);
        let waiting = state.tickets.iter().map(|(_, ticket)| &ticket.metadata);
        let extras = state.leases.iter().filter_map(|(_, lease)| lease.extra.as_ref());
        let mut total = MetadataTotal::default();
        for metadata in held.chain(waiting).chain(extras.map(|extra| &extra.metadata)) {
            total.add(metadata.as_ref());
        }
        if total != state.metadata {
            found.push(Breach::Metadata);
        }
        if state.grants.iter().map(|(_, grant)| grant.name_bytes()).sum::<u64>() != state.name_bytes
        {
            found.push(Breach::Counter("name_bytes"));
        }
        if self.recount_principals() != state.principals {
            found.push(Breach::Counter("principals"));
        }
        if !state.catalog.is_sound() {
            found.push(Breach::Counter("catalog"));
        }
        for (_, request) in state.requests.iter() {
            match request {
                Request::Live { got: Got::Grant(token), .. } if !state.grants.contains(token) => {
                    found.push(Breach::LooseGrant(*token));
                }
                Request::Live { got: Got::Ticket(id), .. } if !state.tickets.contains(id) => {
                    found.push(Breach::LooseTicket(*id));
                }
                Request::Ended(seq) if !state.ended.contains(seq) => {
                    found.push(Breach::Counter("ended"))
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_surplus_election_or_opened_lease_is_a_breach() {
        let by = |principal| {
            let principal = crate::Principal::parse(principal).expect("a name");
            Arc::new(Owner { principal, client: crate::ClientId::parse("c").expect("a name") })
        };
        let mut table = LockTable::new(crate::Limits::default());
        let index = &mut table.state.index;
        index.elections.insert(ResourceName::parse("r").expect("a name"), 1);
        // The index by client ignores the principal, so only the entry in `opened` stays.
        index.put_lease(&by("p"), LeaseId(1));
        index.take_lease(&by("q"), LeaseId(1));
        assert_eq!(table.sound(), [Breach::Index("opened"), Breach::Index("elections")]);
    }
}
