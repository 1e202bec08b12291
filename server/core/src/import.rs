//! Rebuilds the state from the rows of a snapshot or backup.
//!
//! Any contradiction between the rows fails the whole import, because a node that accepted a broken
//! state would pass it on to others.
//!
//! The rows must come in the order in which a snapshot writes them, beginning with the *head*,
//! which holds the state's counters. Everything that can be derived, such as the queues, the
//! indexes and the counts per client, is not in the rows and is rebuilt here. A *single* lease is
//! one that was opened for one grant, and an *item* is a grant or a *ticket*, which is a waiter's
//! place in a queue. The *catalog* is the replicated map that stores policies and credentials.

use crate::command::Mode;
use crate::ids::{LeaseId, TicketId, Token};
use crate::index::{ByClientId, Piece};
use crate::machine::LockTable;
use crate::name::{Owner, RequestId, ResourceName};
use crate::outcome::Grant;
use crate::principals::Used;
use crate::row::{EndedRow, EndedWhat, Got, LeaseRow, LiveRequest, Row, Ticket};
use crate::state::{Content, Item, Lease, LeaseExtra, Request, RequestKey, State};
use std::fmt;
use std::sync::Arc;

/// Why rows do not form a valid state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportError {
    /// The first row is not the head, or there is none.
    NoHead,
    /// There is more than one head row.
    SecondHead,
    /// The second row is not the limits. We cannot fall back on the defaults, because they may
    /// differ between builds, and the members would then disagree.
    NoLimits,
    /// A row is duplicated or out of order.
    OutOfOrder,
    /// The lease of a grant or ticket is missing, has another owner or holds another item.
    NoLease(LeaseId),
    /// A single lease has no grant or ticket.
    EmptyLease(LeaseId),
    /// A resource has incompatible holders.
    TwoHolders(ResourceName),
    /// A request and its ticket or grant do not refer to each other.
    DanglingRequest,
    /// An ended request or lease is also live, or is listed twice.
    NotEnded,
    /// An id exceeds its counter, or a counter exceeds its limit.
    BeyondCounter,
    /// The catalog has entries but no version, or exceeds a bound.
    Catalog,
    /// A job has too many runs, or a live run that is not its newest or has no grant.
    Job(ResourceName),
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHead => write!(f, "the first row of the lock state is not its header"),
            Self::SecondHead => write!(f, "the lock state has a second header row"),
            Self::NoLimits => {
                write!(f, "the second row of the lock state does not contain the cluster's limits")
            }
            Self::OutOfOrder => write!(f, "a row of the lock state is duplicated or out of order"),
            Self::NoLease(id) => write!(
                f,
                "a grant or ticket refers to the lease {id:?}, which is missing or belongs to \
                 another owner or lock"
            ),
            Self::EmptyLease(id) => {
                write!(f, "{id:?} is a single-lock lease without a grant or ticket")
            }
            Self::TwoHolders(resource) => {
                write!(f, "the lock {resource:?} has several holders whose grants conflict")
            }
            Self::DanglingRequest => {
                write!(f, "a request id and its grant, ticket or lease do not refer to each other")
            }
            Self::NotEnded => {
                write!(
                    f,
                    "a request or lease that is recorded as ended is still live, or is recorded \
                     twice"
                )
            }
            Self::BeyondCounter => write!(
                f,
                "a token or id is higher than the counter that issues it, or a counter exceeds \
                 its limit"
            ),
            Self::Job(resource) => {
                write!(f, "the runs of the job {resource:?} contradict each other or the grants")
            }
            Self::Catalog => write!(
                f,
                "the catalog (the cluster's stored configuration) has entries but no version, or \
                 exceeds its size limit"
            ),
        }
    }
}

impl std::error::Error for ImportError {}

impl LockTable {
    /// Rebuilds a table from rows in their canonical order.
    pub fn import(rows: impl IntoIterator<Item = Row>) -> Result<Self, ImportError> {
        let mut rows = rows.into_iter();
        let Some(Row::Head(head)) = rows.next() else { return Err(ImportError::NoHead) };
        let Some(Row::Limits(limits)) = rows.next() else { return Err(ImportError::NoLimits) };
        if head.last_token >= Token::LIMIT || head.last_ticket >= TicketId::LIMIT {
            return Err(ImportError::BeyondCounter);
        }
        let mut import = Import {
            state: State { head, limits: Arc::new(*limits), ..State::default() },
            before: None,
            missing_requests: 0,
            items: Vec::new(),
        };
        for row in rows {
            import.put(row)?;
        }
        import.finish()
    }
}

/// A state being rebuilt.
struct Import {
    state: State,
    /// The sort key of the previous row, to check that the rows are in order.
    before: Option<Key>,
    /// How many of the tickets and grants so far have a request id whose `Row::Live` has not been
    /// read yet. It must be 0 at the end.
    missing_requests: usize,
    /// The grants and tickets that have been read, but not yet added to their leases.
    /// `put_on_leases` adds them all at the end.
    items: Vec<Unplaced>,
}

struct Unplaced {
    lease: LeaseId,
    /// Whether the lease is a single one, according to the grant's row. It is `None` for a ticket,
    /// whose row does not record that.
    single: Option<bool>,
    owner: Arc<Owner>,
    item: Item,
}

/// The canonical sort key of a row.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Domain(Arc<str>),
    Lease(LeaseId),
    Grant(Token),
    Ticket(TicketId),
    Live(Arc<Owner>, RequestId),
    Ended(u64),
    Catalog,
    CatalogEntry(Arc<str>),
    Outdating,
    Job(ResourceName),
}

/// The placeholder in a single lease whose grant or ticket has not been added yet. It cannot be
/// taken for a real ticket, because ticket ids start at 1.
const NOTHING_YET: Item = Item::Ticket(TicketId(0));

impl Import {
    fn put(&mut self, row: Row) -> Result<(), ImportError> {
        let key = key_of(&row)?;
        if self.before.as_ref().is_some_and(|before| *before >= key) {
            return Err(ImportError::OutOfOrder);
        }
        self.before = Some(key);
        match row {
            Row::Head(_) | Row::Limits(_) => return Err(ImportError::OutOfOrder),
            Row::Domain { domain, settings } => {
                self.state.domains.insert(domain, settings);
            }
            Row::Lease(row) => self.put_lease(row),
            Row::Grant(grant) => self.put_grant(grant)?,
            Row::Ticket(ticket) => self.put_ticket(&ticket)?,
            Row::Live(request) => self.put_live(request)?,
            Row::Ended(row) => self.put_ended(row)?,
            Row::Catalog { version } => self.state.catalog.version = version,
            Row::CatalogEntry { key, value } => self.state.catalog.set(&key, Some(&value)),
            Row::Outdating(outdating) => self.state.outdating = outdating,
            Row::Job(job) if self.state.fits(&job) => self.state.put_job(Arc::unwrap_or_clone(job)),
            Row::Job(job) => return Err(ImportError::Job(job.resource.clone())),
        }
        Ok(())
    }

    fn put_lease(&mut self, row: LeaseRow) {
        let (owner, client) = self.state.clients.get_or_default(&row.owner);
        let owner = owner.clone();
        client.leases += 1;
        if client.leases == 1 {
            self.state.index.owners.insert(ByClientId(owner.clone()), ());
        }
        if !row.single {
            self.state.index.put_lease(&owner, row.id);
        }
        self.state.metadata.add(row.metadata.as_ref());
        self.state.principals.count(&row.owner, Used::lease(row.metadata.as_ref()));
        if row.ending.is_some() {
            self.state.ending.insert(row.id);
        }
        let plain = row.metadata.is_none()
            && row.address.is_none()
            && row.ending.is_none()
            && row.lost.is_empty();
        let extra = LeaseExtra {
            metadata: row.metadata,
            address: row.address,
            ending: row.ending,
            lost: row.lost,
        };
        let content = if row.single {
            Content::Single(NOTHING_YET)
        } else {
            Content::Many { grants: 0, tickets: 0 }
        };
        let lease = Lease {
            owner,
            ttl_ms: row.ttl_ms,
            longest_ttl_ms: row.longest_ttl_ms,
            opened_at_ms: row.opened_at_ms,
            content,
            extra: (!plain).then(|| Arc::new(extra)),
        };
        self.state.leases.insert(row.id, lease);
    }

    fn put_grant(&mut self, mut grant: Arc<Grant>) -> Result<(), ImportError> {
        if grant.token.0 > self.state.head.last_token {
            return Err(ImportError::BeyondCounter);
        }
        // Most leases have one grant, so reserve room for one item per lease. Growing the vector
        // step by step would copy the items, and touch twice as much memory.
        self.items.reserve(self.state.leases.len().saturating_sub(self.items.len()));
        let (owner, client) = self.state.clients.get_or_default(&grant.owner);
        client.grants += 1;
        Arc::make_mut(&mut grant).owner = owner.clone();
        let (lease, single, item) = (grant.lease, Some(grant.single), Item::Grant(grant.token));
        self.items.push(Unplaced { lease, single, owner: owner.clone(), item });
        self.state.metadata.add(grant.metadata.as_ref());
        self.state.principals.count(&grant.owner, Used::grant(grant.metadata.as_ref()));
        self.missing_requests += usize::from(grant.request_id.is_some());
        let (_, lock) = self.state.locks.get_or_default(&grant.resource);
        if !lock.is_compatible_with(grant.mode) || !self.state.slots.fits(&grant) {
            return Err(ImportError::TwoHolders(grant.resource.clone()));
        }
        lock.shared = grant.mode == Mode::Shared;
        lock.holders.add(grant.token);
        self.state.slots.take(&grant);
        self.state.name_bytes += grant.name_bytes();
        self.state.index.put_grant(&grant);
        self.state.grants.insert(grant.token, grant);
        Ok(())
    }

    fn put_ticket(&mut self, ticket: &Arc<Ticket>) -> Result<(), ImportError> {
        if ticket.id.0 > self.state.head.last_ticket || ticket.id.0 == 0 {
            return Err(ImportError::BeyondCounter);
        }
        let owner = self.intern(&ticket.owner);
        let (lease, item) = (ticket.lease, Item::Ticket(ticket.id));
        self.items.push(Unplaced { lease, single: None, owner: owner.clone(), item });
        let ticket = Arc::new(Ticket { owner: owner.clone(), ..(**ticket).clone() });
        self.state.change_client(&owner, |client| client.tickets += 1);
        self.state.metadata.add(ticket.metadata.as_ref());
        self.state.principals.count(&ticket.owner, Used::ticket(ticket.metadata.as_ref()));
        self.missing_requests += usize::from(ticket.request_id.is_some());
        for lease in ticket.behalf.iter().flat_map(|leases| leases.iter()) {
            self.state.on_behalf.insert((*lease, ticket.id), ());
        }
        let (_, lock) = self.state.locks.get_or_default(&ticket.resource);
        lock.queue.get_or_insert_default().put(&ticket);
        self.state.index.contended.insert(ticket.resource.clone(), ());
        self.state.tickets.insert(ticket.id, ticket);
        Ok(())
    }

    /// Adds all grants and tickets to their leases, and checks that each fits its lease.
    ///
    /// Lease ids are random, so looking up the lease of each item would miss the cache every time.
    /// Instead we sort the items by lease, and go through the items and the leases together.
    fn put_on_leases(&mut self) -> Result<(), ImportError> {
        let State { leases, on_lease, index, .. } = &mut self.state;
        self.items.sort_unstable_by_key(|unplaced| (unplaced.lease, unplaced.item));
        let mut leases = leases.iter_mut().peekable();
        let place = |Unplaced { lease: id, single, owner, item }| {
            while leases.next_if(|(next, _)| **next < id).is_some() {}
            let found = leases.peek_mut().filter(|(next, _)| **next == id);
            let (_, lease) = found.ok_or(ImportError::NoLease(id))?;
            if lease.owner != owner || single.is_some_and(|single| single != lease.single()) {
                return Err(ImportError::NoLease(id));
            }
            match (&mut lease.content, item) {
                (Content::Single(slot), _) if *slot == NOTHING_YET => *slot = item,
                (Content::Single(_), _) => return Err(ImportError::NoLease(id)),
                (Content::Many { grants, .. }, Item::Grant(_)) => *grants += 1,
                (Content::Many { tickets, .. }, Item::Ticket(_)) => *tickets += 1,
            }
            if !lease.single() {
                on_lease.insert((id, item), ());
            }
            Ok((owner, Piece::new(item, lease.single())))
        };
        let placed = std::mem::take(&mut self.items).into_iter().map(place);
        index.put_all(placed.collect::<Result<_, _>>()?);
        Ok(())
    }

    fn put_live(&mut self, request: LiveRequest) -> Result<(), ImportError> {
        let named_by = match request.got {
            Got::Ticket(id) => {
                self.state.tickets.get(&id).map(|ticket| (&ticket.owner, &ticket.request_id))
            }
            Got::Grant(token) => {
                self.state.grants.get(&token).map(|grant| (&grant.owner, &grant.request_id))
            }
        };
        if named_by
            .is_none_or(|(owner, id)| **owner != *request.owner || id.as_ref() != Some(&request.id))
        {
            return Err(ImportError::DanglingRequest);
        }
        // This cannot underflow: the grant or ticket was counted when it was read, and no request
        // occurs twice, because `put` has checked that the rows strictly ascend.
        self.missing_requests -= 1;
        let owner = self.intern(&request.owner);
        self.state.change_client(&owner, |client| client.requests += 1);
        let live = Request::Live { fingerprint: request.fingerprint, got: request.got };
        self.state.requests.insert(RequestKey::new(owner, request.id), live);
        Ok(())
    }

    fn put_ended(&mut self, mut row: EndedRow) -> Result<(), ImportError> {
        if row.seq > self.state.head.last_ended {
            return Err(ImportError::BeyondCounter);
        }
        let seq = row.seq;
        let known = match &mut row.what {
            EndedWhat::Request { owner, id, .. } => {
                *owner = self.intern(owner);
                let (owner, id) = (owner.clone(), id.clone());
                self.state.change_client(&owner, |client| client.ended.push_back(seq));
                self.state
                    .requests
                    .insert(RequestKey::new(owner, id), Request::Ended(seq))
                    .is_some()
            }
            EndedWhat::Lease { id } => {
                self.state.leases.contains(id) || self.state.ended_leases.insert(*id, seq).is_some()
            }
        };
        self.state.ended.insert(seq, Arc::new(row));
        if known { Err(ImportError::NotEnded) } else { Ok(()) }
    }

    fn finish(mut self) -> Result<LockTable, ImportError> {
        self.put_on_leases()?;
        let empty = self
            .state
            .leases
            .iter()
            .find(|(_, lease)| lease.content == Content::Single(NOTHING_YET));
        match empty {
            Some((id, _)) => Err(ImportError::EmptyLease(*id)),
            None if self.missing_requests > 0 => Err(ImportError::DanglingRequest),
            None if !self.state.catalog.is_sound() => Err(ImportError::Catalog),
            None => Ok(LockTable { state: self.state }),
        }
    }

    fn intern(&self, owner: &Arc<Owner>) -> Arc<Owner> {
        self.state.clients.get_key(owner).unwrap_or(owner).clone()
    }
}

fn key_of(row: &Row) -> Result<Key, ImportError> {
    Ok(match row {
        Row::Head(_) => return Err(ImportError::SecondHead),
        Row::Limits(_) => return Err(ImportError::OutOfOrder),
        Row::Domain { domain, .. } => Key::Domain(domain.clone()),
        Row::Lease(lease) => Key::Lease(lease.id),
        Row::Grant(grant) => Key::Grant(grant.token),
        Row::Ticket(ticket) => Key::Ticket(ticket.id),
        Row::Live(request) => Key::Live(request.owner.clone(), request.id.clone()),
        Row::Ended(row) => Key::Ended(row.seq),
        Row::Catalog { .. } => Key::Catalog,
        Row::CatalogEntry { key, .. } => Key::CatalogEntry(key.clone()),
        Row::Outdating(_) => Key::Outdating,
        Row::Job(job) => Key::Job(job.resource.clone()),
    })
}
